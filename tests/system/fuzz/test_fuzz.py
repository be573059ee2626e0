"""A short fuzzing run of every target, and proof that each oracle detects a deliberately broken parser."""

import os
from pathlib import Path
from typing import get_args

import pytest

from raftfs.server.state.commands import Command
from tests.support.seeds import choose_seed
from tests.support.stages import quick_first
from tests.system.fuzz import http_targets as over_http
from tests.system.fuzz import targets
from tests.system.fuzz.broken_targets import BROKEN_TARGETS
from tests.system.fuzz.run import Finding, fuzz_target
from tests.system.fuzz.seeds import COMMANDS, CORPUS

EXAMPLES = int(os.environ.get("RAFTFS_TEST_FUZZ_EXAMPLES", "300"))
COST_FACTORS = {"messages": 5, "http": 4, "frontend": 40, "client": 40, "commands": 2, "journal": 2, "greetings": 4}
"""Slow targets get fewer inputs: the count is divided by this factor."""


@pytest.mark.parametrize("name", [*targets.TARGETS, *over_http.HTTP_TARGETS])
def test_target_survives_a_short_fuzzing_run(name: str) -> None:
    tried = fuzz_target(name, EXAMPLES // COST_FACTORS.get(name, 1), choose_seed())
    print(f"{tried} inputs")


def test_each_target_has_a_broken_parser() -> None:
    assert set(BROKEN_TARGETS) == {*targets.TARGETS, *over_http.HTTP_TARGETS}


@pytest.mark.parametrize("name", quick_first(3, BROKEN_TARGETS))
@pytest.mark.filterwarnings("ignore")  # broken parsers leak resources
def test_fuzzer_detects_a_broken_parser(name: str, tmp_path: Path) -> None:
    with pytest.raises(Finding) as found:
        fuzz_target(name, 3000, 3, BROKEN_TARGETS[name])
    found.value.path.unlink()


def test_seeds_cover_every_command_type() -> None:
    assert {type(command) for command in COMMANDS} == set(get_args(Command))


def test_corpus_retains_the_inputs_that_exposed_bugs() -> None:
    findings = list(CORPUS.glob("*/found-*"))
    assert len(findings) >= 5
    assert {path.parent.name for path in findings} <= {*targets.TARGETS, "http", "answers"}
