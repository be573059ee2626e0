"""``diff`` compares two directories, or two points in time."""

import pytest

from raftfs import Client, DiffSummary, errors

EDITED = DiffSummary(
    added=["empty", "was-a-file", "was-a-file/new"], changed=["changes"], removed=["gone", "gone/deep", "was-a-file"]
)


def create(fs: Client, top: str) -> None:
    for name in ("gone/deep", "rewritten", "changes", "was-a-file"):
        fs.write(f"{top}/{name}", b"1", parents=True)


def edit(fs: Client, top: str) -> None:
    for name in ("gone", "was-a-file"):
        fs.remove(f"{top}/{name}", recursive=True)
    fs.write(f"{top}/rewritten", b"1")
    fs.write(f"{top}/changes", b"2")
    fs.write(f"{top}/was-a-file/new", b"1", parents=True)
    fs.mkdir(f"{top}/empty")


def test_points_in_time(blocking: Client, folder: str) -> None:
    missing = blocking.revision()
    create(blocking, folder)
    created = blocking.revision()
    edit(blocking, folder)
    edited = blocking.revision()
    assert blocking.diff(folder, at=created) == EDITED
    assert not blocking.diff(folder, at=edited)

    blocking.remove(folder, recursive=True)
    assert blocking.diff(folder, at=created, until=edited) == EDITED
    everything = ["changes", "gone", "gone/deep", "rewritten", "was-a-file"]
    assert blocking.diff(folder, at=created) == DiffSummary([], [], everything)
    assert blocking.diff(folder, at=missing, until=created) == DiffSummary(everything, [], [])
    with pytest.raises(errors.NotFound):
        blocking.diff(folder, at=missing)


def test_two_directories(blocking: Client, folder: str) -> None:
    old, new = f"{folder}/old", f"{folder}/new"
    create(blocking, old)
    copied = blocking.copy(old, new).revision
    edit(blocking, new)
    assert blocking.diff(old, new) == EDITED
    assert not blocking.diff(old, new, until=copied)
    for pair in ((old, f"{folder}/typo"), (f"{folder}/typo", new)):
        with pytest.raises(errors.NotFound):
            blocking.diff(*pair)
    with pytest.raises(errors.NotADirectory):
        blocking.diff(f"{old}/changes", new)
    with pytest.raises(errors.InvalidRequest, match="second directory"):
        blocking.diff(old)
