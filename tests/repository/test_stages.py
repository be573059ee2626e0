"""The table that assigns tests to stages."""

import pytest

from tests.repository.collection import collect
from tests.support.repository import ROOT
from tests.support.stages import STAGE_BY_SELECTION, STAGES, stage_of

ENTRIES = [path for paths in STAGES.values() for path in paths]


def exists(entry: str) -> bool:
    name, _, function = entry.partition("::")
    path = ROOT / "tests" / name
    return path.exists() and (not function or f"def {function}(" in path.read_text(encoding="utf-8"))


def test_every_entry_names_a_test_once() -> None:
    """After a rename, an essential test would silently leave `make test`, or a slow one would return to it."""
    assert [entry for entry in ENTRIES if not exists(entry)] == []
    assert len(set(ENTRIES)) == len(ENTRIES)


@pytest.mark.parametrize(
    ("node_id", "stage"),
    [
        ("tests/interfaces/s3/operations/test_objects.py::test_new", "quick"),
        ("tests/interfaces/s3/operations/test_new.py::test_new", "integration"),
        ("tests/new/test_new.py::test_new", "quick"),
    ],
)
def test_longest_match_decides(node_id: str, stage: str) -> None:
    assert stage_of(node_id) == stage


@pytest.mark.deep
@pytest.mark.parametrize("selection", STAGE_BY_SELECTION)
def test_files_that_a_stage_does_not_import_have_none_of_its_tests(selection: str) -> None:
    from_all_files = collect("-m", "pytest", "-m", f"({selection})")  # any other spelling imports everything
    assert from_all_files
    assert sorted(collect("-m", "pytest", "-m", selection)) == sorted(from_all_files)
