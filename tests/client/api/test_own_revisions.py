"""A file's own revision never reads the file that it has replaced, but the same number works as a point in time."""

import io
import re
from collections.abc import Callable
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from raftfs import Client, Slice, errors


def save(fs: Client, folder: str, how: str = "rename") -> tuple[str, int]:
    """Replace ``old`` with ``new`` atomically. Return the path, and the revision that ``stat`` reports for it."""
    path = f"{folder}/live/f"
    fs.write(path, b"old", parents=True)
    fs.write(f"{folder}/next/f", b"new", parents=True)
    if how == "rename of the parent":
        fs.rename(f"{folder}/live", f"{folder}/aside")
        fs.rename(f"{folder}/next", f"{folder}/live")
    else:
        fs.rename(f"{folder}/next/f", path, replace=True)
    revision = fs.stat(path).revision
    if how == "rename and overwrite":
        fs.write(path, b"newer")
    elif how == "rename and removal":
        fs.remove(folder, recursive=True)
    return path, revision


@pytest.mark.parametrize("how", ["rename", "rename of the parent", "rename and overwrite", "rename and removal"])
def test_error_names_the_point_in_time_of_both_files(blocking: Client, folder: str, how: str) -> None:
    path, revision = save(blocking, folder, how)
    with pytest.raises(errors.Conflict, match="ambiguous") as raised:
        blocking.read(path, revision=revision)
    points = re.findall(r"at=(\d+)", raised.value.detail)
    assert [blocking.read(path, at=int(point)) for point in points] == [b"new", b"old"]


def test_other_http_clients_get_the_check_by_default(blocking: Client, folder: str) -> None:
    path, revision = save(blocking, folder)
    url = f"{blocking.options.endpoints[0]}/v1/files{path}?revision={revision}"
    for method in ("GET", "HEAD"):
        with pytest.raises(HTTPError) as raised:
            urlopen(Request(url, method=method))
        with raised.value as response:
            assert response.status == 409
    with urlopen(f"{url}&unambiguous=false") as response:
        assert response.read() == b"old"


def test_every_method_rejects_an_ambiguous_revision(blocking: Client, folder: str) -> None:
    path, revision = save(blocking, folder)
    copy = f"{folder}/copy"

    def compose_in_transaction() -> None:
        with blocking.transaction() as tx:
            tx.compose(copy, [Slice(path, revision=revision)])

    calls: list[Callable[[], object]] = [
        lambda: blocking.read_text(path, revision=revision),
        lambda: blocking.read_with_stat(path, revision=revision),
        lambda: blocking.stat(path, revision=revision),
        lambda: blocking.open(path, revision=revision),
        lambda: blocking.get(path, io.BytesIO(), revision=revision),
        lambda: blocking.compose(copy, [Slice(path, revision=revision)]),
        compose_in_transaction,
        lambda: blocking.trash.restore(path, copy, revision=revision),
    ]
    for call in calls:
        with pytest.raises(errors.Conflict, match="ambiguous"):
            call()
    assert not blocking.exists(copy)


def test_files_of_a_copied_tree_are_told_apart(blocking: Client, folder: str) -> None:
    for name in "ab":
        blocking.write(f"{folder}/source/{name}", name.encode(), parents=True)
    blocking.copy(f"{folder}/source", f"{folder}/copy")
    path = f"{folder}/copy/a"
    blocking.rename(f"{folder}/copy/b", path, replace=True)
    with pytest.raises(errors.Conflict, match="ambiguous"):
        blocking.read(path, revision=blocking.stat(path).revision)


def test_trees_are_read_at_that_point_in_time(blocking: Client, folder: str, tmp_path: Path) -> None:
    _, revision = save(blocking, folder)
    blocking.get_tree(f"{folder}/live", tmp_path / "got", revision=revision)
    blocking.sync.get(f"{folder}/live", tmp_path / "synced", revision=revision)
    assert (tmp_path / "got/f").read_bytes() == (tmp_path / "synced/f").read_bytes() == b"old"
    blocking.sync.copy(f"{folder}/live", f"{folder}/copy", revision=revision)
    assert blocking.read(f"{folder}/copy/f") == b"old"


def test_history_has_an_unambiguous_revision_for_each_version(blocking: Client, folder: str) -> None:
    path, _ = save(blocking, folder)
    blocking.write(f"{path}.tmp", b"newest")
    blocking.rename(f"{path}.tmp", path, replace=True)
    versions = blocking.history.list(path).versions
    assert [blocking.read(path, revision=one.at) for one in versions] == [b"newest", b"new", b"old"]


def test_open_file_is_not_affected_by_a_later_rename(blocking: Client, folder: str) -> None:
    path = f"{folder}/f"
    blocking.write(path, b"old", parents=True)
    following = blocking.write(f"{path}.tmp", b"new")
    with blocking.open(path, "rb", revision=following.revision) as file:
        blocking.rename(f"{path}.tmp", path, replace=True)
        assert file.read() == b"old"
