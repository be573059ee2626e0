"""The parts of the Kubernetes test that need no Kubernetes."""

import re
from pathlib import Path

import pytest

from tests.kubernetes import phases
from tests.kubernetes.harness import manual
from tests.kubernetes.phases.upgrade import find_restarts

START = ["a,a1,,True", "b,b1,,True"]
RESTART_B = ["b,b1,noon,True", "b,b1,noon,False", "b,b2,,", "b,b2,,False", "b,b2,,True"]
RESTART_A = ["a,a1,noon,True", "a,a2,,False", "a,a2,,True"]


def test_restarts_in_turn_have_one_member_down() -> None:
    assert find_restarts([*START, *RESTART_B, *RESTART_A]) == [["b"], ["a"]]


@pytest.mark.parametrize("events_of_b", range(1, len(RESTART_B)))
def test_restart_before_the_previous_member_is_ready_is_detected(events_of_b: int) -> None:
    assert find_restarts([*START, *RESTART_B[:events_of_b], *RESTART_A]) == [["b"], ["a", "b"]]


def test_selection_adds_the_prerequisites() -> None:
    def select(*names: str) -> list[list[str]]:
        return [[phase.name for phase in group] for group in phases.select(names)]

    assert select("shrink") == [["install", "grow", "shrink"]]
    assert select("previous") == [["previous"]]
    assert select("previous", "leader") == [["install", "leader"], ["previous"]]
    assert select("install") == [["install"]]
    assert select("drain", "leader") == [["install", "leader"], ["install", "drain"]]
    assert {name for group in select() for name in group} == {phase.name for phase in phases.PHASES}


def test_manual_has_every_example_that_the_phases_run() -> None:
    source = "".join(path.read_text() for path in Path(__file__).parent.glob("*/*.py"))
    examples = re.findall(r'(?:follow_manual|manual\.example)\("([^"]+)", "([^"]+)"\)', source)
    assert ("Install", "helm install") in examples
    for heading, containing in examples:
        manual.example(heading, containing)
    with pytest.raises(LookupError):
        manual.example("Install", "cluster replace")
