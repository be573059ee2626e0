"""The checker finds the bugs of release 0.2.0, and shrinks each to a few steps."""

import json
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.interfaces.mount.conftest import skip_unless_mountable
from tests.support.next_release import Release
from tests.support.releases import extract_release
from tests.system.interfaces.other_code import run_checker

pytestmark = [pytest.mark.deep, pytest.mark.timeout(1800)]

_FORMAT_OF_0_2_0 = 5
_SMALL = "--sizes 100 5000 --faults"


class Bug(NamedTuple):
    options: str
    """Selects a few operations, so that the checker does not stop at another bug."""
    kinds: set[str]
    last_operation: str
    steps_max: int
    seed: int = 1


# After a rename to an unused name, these operations fail. After a rename over a file, they use the replaced one.
_AFTER_RENAME = {"wrong content", "unexpected error"}

BUGS = {
    "put after a rename": Bug(
        "--only Write:library Rename:library PutChanged:command --sizes 33554432 --faults --shrink-seconds 900",
        {"wrong content"},
        "PutChanged",
        6,
        seed=28,  # reaches the bug in five steps; a long sequence of large files takes minutes to shrink
    ),
    "edit after a rename": Bug(f"--only Write:library Rename:mount1 Edit {_SMALL}", _AFTER_RENAME, "Edit", 5),
    "CopyObject after a rename": Bug(f"--only Write:s3 Rename:webdav Copy:s3 {_SMALL}", _AFTER_RENAME, "Copy", 5),
    "UploadPartCopy after a rename": Bug(
        f"--only Write:s3 RenameDirectory:library UploadPartCopy {_SMALL}", _AFTER_RENAME, "UploadPartCopy", 5
    ),
    "null version in an outage": Bug(
        "--only Write:s3 EnableVersioning DeleteNullVersion --sizes 100 "
        "--faults outage --fault-rate 1 --faulted DeleteNullVersion",
        {"wrong files", "wrong versions"},
        "DeleteNullVersion",
        8,
    ),
    "huge range": Bug(f"--only Write:library ReadRange:s3 {_SMALL}", {"wrong range"}, "ReadRange", 2),
    "If-Range": Bug(f"--only ResumeDuringWrites:s3 {_SMALL}", {"spliced download"}, "ResumeDuringWrites", 2),
    "steady writer": Bug(f"--only Write:library WriteSteadily {_SMALL}", {"unsaved data"}, "WriteSteadily", 1),
    "rename before close": Bug(
        f"--only Write:library RenameBeforeClose {_SMALL}", {"wrong content"}, "RenameBeforeClose", 2
    ),
    "order of versions": Bug(
        f"--only Write:s3 Remove:s3 EnableVersioning ListVersions {_SMALL}",
        {"wrong order of versions"},
        "ListVersions",
        6,
    ),
    "restore with a pruned file": Bug(
        f"--only Write:library Remove:library RestoreAfterPruning {_SMALL}",
        {"unexpected error"},
        "RestoreAfterPruning",
        6,
    ),
}


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Release:
    skip_unless_mountable()
    return extract_release(_FORMAT_OF_0_2_0, tmp_path_factory.mktemp("release"))


@pytest.mark.parametrize("name", BUGS)
def test_checker_finds_the_bug(release: Release, tmp_path: Path, capfd: pytest.CaptureFixture[str], name: str) -> None:
    bug = BUGS[name]
    saved = tmp_path / "sequence.json"
    assert run_checker(release, "--seed", str(bug.seed), "--minutes", "10", "--save", saved, *bug.options.split()) == 1
    failure = json.loads(saved.read_text())
    assert failure["kind"] in bug.kinds
    assert failure["steps"][-1]["name"] == bug.last_operation
    assert len(failure["steps"]) <= bug.steps_max
    if name == "huge range":  # one bug that does not depend on timing is enough to test replaying
        capfd.readouterr()
        assert run_checker(release, "--replay", saved) == 1
        assert f"{failure['kind']}: " in capfd.readouterr().out  # a crash also exits with 1
