"""Short runs of the checker on a nearly full disk, with and without planted bugs."""

import json
from pathlib import Path

import pytest

from tests.interfaces.mount.conftest import skip_unless_mountable
from tests.support.host_resources import MIB
from tests.support.next_release import SourceEdit, build_release
from tests.support.seeds import choose_seed
from tests.support.small_disks import small_disk
from tests.system.interfaces.other_code import run_checker
from tests.system.interfaces.shortage import PRUNED_IN_WINDOW, PRUNED_UNDER_HOLD, SHORT_WINDOW

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(900)]


_IGNORE_WINDOW = "RESPECTED[Deletion.EXPENDABLE][Protection.READ_WINDOW] = NEVER"
PLANTED: dict[str, list[SourceEdit]] = {
    PRUNED_IN_WINDOW: [
        ("server/service/garbage_collection/expendable_history.py", " - window_s * 1000", ""),
        ("server/state/queries/protection.py", "class Protections:", f"{_IGNORE_WINDOW}\nclass Protections:"),
    ],
    PRUNED_UNDER_HOLD: [("server/state/history/holding.py", "self._add(hold)", "pass")],
}


def check(folder: Path, steps: int, *bug: SourceEdit) -> int:
    """Return the checker's exit status. Every episode fails unless its history is pruned for space."""
    skip_unless_mountable()
    with small_disk(folder, MIB):  # skips the test if the checker could not mount its disk
        pass
    options = f"--shortage --seed {choose_seed()} --steps {steps} --minutes 10 --shrink-seconds 0".split()
    return run_checker(build_release(folder, SHORT_WINDOW, *bug), *options, "--save", folder / "sequence.json")


def test_readers_of_all_interfaces_survive_the_pruning_of_expendable_history(tmp_path: Path) -> None:
    assert check(tmp_path, 20) == 0


@pytest.mark.deep
@pytest.mark.parametrize("kind", PLANTED)
def test_checker_finds_an_ignored_protection(tmp_path: Path, kind: str) -> None:
    assert check(tmp_path, 300, *PLANTED[kind]) == 1
    assert json.loads((tmp_path / "sequence.json").read_text())["kind"] == kind
