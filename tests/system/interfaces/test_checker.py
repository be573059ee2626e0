"""A short run of the checker; ``python -m tests.system.interfaces`` runs it for longer."""

import pytest

from tests.interfaces.mount.conftest import skip_unless_mountable
from tests.support.seeds import choose_seed
from tests.system.interfaces.faults import FAULT_KINDS, Fault
from tests.system.interfaces.generation import Mix
from tests.system.interfaces.operations.names import Remove
from tests.system.interfaces.search import LOCAL_READS, Report, search
from tests.system.interfaces.shrinking import shrink
from tests.system.interfaces.steps import Step

pytestmark = pytest.mark.cluster

_STEPS_MAX = 3000
_BASIC_OPERATIONS = ("Write", "Append", "Copy", "Rename", "Remove", "Read")


def check_until_covered(mix: Mix, wanted: set[str]) -> None:
    """Run episodes until each of the ``wanted`` operations or faults has occurred."""
    skip_unless_mountable()

    def is_done(report: Report) -> bool:
        return report.steps >= _STEPS_MAX or wanted <= report.counts.keys()

    report = search(choose_seed(), mix, is_done, shrink_s=120)
    print(f"{report.episodes} episodes, {report.steps} steps: {dict(report.counts)}")
    assert report.failure is None, str(report.failure)
    assert wanted - report.counts.keys() == set()


def test_every_operation_matches_the_model_through_each_interface() -> None:
    """Without faults, whose outcomes depend on timing, the seed determines every step."""
    mix = Mix(faults=())
    check_until_covered(mix, {f"{name}:{via}" for name, via in mix.variants()} | {LOCAL_READS})


def test_basic_operations_match_the_model_under_each_kind_of_fault() -> None:
    check_until_covered(Mix(only=_BASIC_OPERATIONS, fault_rate=0.1), {*FAULT_KINDS, LOCAL_READS})


def test_shrinking_keeps_only_the_steps_and_faults_that_matter() -> None:
    outage = Fault("outage", 0, 1)
    steps = [Step(number, Remove(via="s3", path="a"), outage) for number in range(1, 61)]

    def attempt(tried: list[Step]) -> list[Step] | None:
        fails = {7, 31, 60} <= {step.number for step in tried} and tried[-1].fault is not None
        return tried if fails else None

    assert [(step.number, step.fault) for step in shrink(steps, attempt)] == [(7, None), (31, None), (60, outage)]
