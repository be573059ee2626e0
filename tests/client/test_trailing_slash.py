"""A target that ends with a slash never becomes a file, in the client or on a node's routes."""

import base64
import io
import json
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from raftfs import Client
from raftfs.client import Transaction
from raftfs.errors import InvalidPath, IsADirectory, NotFound, PreconditionFailed
from raftfs.models import EntryType
from raftfs.models.directory_targets import resolve_directory_targets
from raftfs.models.transactions import RenameOperation, TransactionRequest


@pytest.fixture
def fs(blocking: Client) -> Client:
    return blocking


@pytest.fixture
def top(fs: Client, folder: str) -> str:
    fs.mkdir(folder)
    return folder


def files_below(fs: Client, top: str) -> set[str]:
    return {entry.path.removeprefix(f"{top}/") for entry in fs.list(top, recursive=True) if entry.type == "file"}


def send(fs: Client, method: str, target: str, body: Any = b"", headers: dict[str, str] | None = None) -> Any:
    """Return the status and the JSON body of the response."""
    headers = dict(headers or {})
    if not isinstance(body, bytes):
        body = json.dumps(body).encode()
        headers["Content-Type"] = "application/json"
    request = urllib.request.Request(fs.options.endpoints[0] + target, body, headers, method=method)
    try:
        response = urllib.request.urlopen(request)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, json.loads(response.read() or b"null")


NAMELESS_WRITES: dict[str, Callable[[Client, str], object]] = {
    "write": lambda fs, path: fs.write(path, b"x"),
    "stream": lambda fs, path: fs.write(path, iter([b"x"])),
    "write_text": lambda fs, path: fs.write_text(path, "x"),
    "append": lambda fs, path: fs.append(path, b"x"),
    "open": lambda fs, path: fs.open(path, "wb").close(),
    "open to append": lambda fs, path: fs.open(path, "a").close(),
    "update": lambda fs, path: fs.update(path, lambda old: b"x", default=b""),
    "compose": lambda fs, path: fs.compose(path, [b"x"]),
    "put": lambda fs, path: fs.put(io.BytesIO(b"x"), path),
    "tx.write": lambda _, path: Transaction().write(path, b"x"),
    "tx.append": lambda _, path: Transaction().append(path, b"x"),
    "tx.compose": lambda _, path: Transaction().compose(path, [b"x"]),
}


@pytest.mark.parametrize("name", NAMELESS_WRITES)
def test_contents_without_a_name_are_rejected(fs: Client, top: str, name: str) -> None:
    with pytest.raises(IsADirectory, match="ends with a slash") as raised:
        NAMELESS_WRITES[name](fs, f"{top}/day/")
    assert (raised.value.outcome, raised.value.filename) == ("not_applied", f"{top}/day")
    with pytest.raises(InvalidPath):
        NAMELESS_WRITES[name](fs, f"{top}/day/.")
    assert files_below(fs, top) == set()


def test_named_files_go_into_the_directory(fs: Client, top: str, tmp_path: Path) -> None:
    local = tmp_path / "a"
    local.write_bytes(b"x")
    assert fs.put(local, f"{top}/put/", parents=True).path == f"{top}/put/a"
    copied = fs.copy(f"{top}/put/a", f"{top}/copy/", parents=True)
    assert copied == fs.stat(f"{top}/copy/a")
    assert fs.rename(f"{top}/put/a", f"{top}/rename/", parents=True, replace=True).path == f"{top}/rename/a"
    fs.remove(f"{top}/copy/a")
    assert fs.trash.restore(f"{top}/copy/a", f"{top}/restore/", parents=True).path == f"{top}/restore/a"
    fs.trash.restore(f"{top}/copy/a", f"{top}/old/", parents=True, revision=copied.revision)
    assert files_below(fs, top) == {"rename/a", "restore/a", "old/a"}


def test_directories_get_the_name_of_the_target(fs: Client, top: str) -> None:
    fs.write(f"{top}/d/a", b"x", parents=True)
    assert fs.copy(f"{top}/d", f"{top}/copy/").path == f"{top}/copy"
    assert fs.rename(f"{top}/d/", f"{top}/rename/").path == f"{top}/rename"
    fs.remove(f"{top}/copy", recursive=True)
    fs.trash.restore(f"{top}/copy", f"{top}/restore/")
    assert files_below(fs, top) == {"rename/a", "restore/a"}
    assert fs.read(f"{top}/rename/a/") == b"x"


def test_errors_are_those_of_a_plain_rename(fs: Client, top: str) -> None:
    entry = fs.write(f"{top}/a", b"x")
    with pytest.raises(NotFound, match="parents=True") as raised:
        fs.rename(f"{top}/a", f"{top}/day/")
    assert (raised.value.filename, raised.value.filename2) == (f"{top}/a", f"{top}/day/")
    assert "do[" not in str(raised.value)
    with pytest.raises(NotFound):
        fs.rename(f"{top}/missing", f"{top}/day/", parents=True)
    with pytest.raises(PreconditionFailed):
        fs.rename(f"{top}/a", f"{top}/day/", parents=True, if_match=entry.revision + 1)
    assert files_below(fs, top) == {"a"}


def test_transaction_follows_sources_through_its_own_operations(fs: Client, top: str, tmp_path: Path) -> None:
    (tmp_path / "local").write_bytes(b"x")
    fs.write(f"{top}/d/stored", b"x", parents=True)
    with fs.transaction() as tx:
        tx.put(tmp_path / "local", f"{top}/put/", parents=True)
        tx.rename(f"{top}/put", f"{top}/moved/")
        tx.copy(f"{top}/moved/local", f"{top}/day/", parents=True)
        tx.rename(f"{top}/d", f"{top}/e/")
        tx.rename(f"{top}/e/stored", f"{top}/day/")
        tx.rmdir(f"{top}/e")
        tx.write(f"{top}/e", b"now a file")
        tx.rename(f"{top}/e", f"{top}/day/")
    assert files_below(fs, top) == {"moved/local", "day/local", "day/stored", "day/e"}


async def test_directory_that_becomes_a_file_after_the_lookup_is_not_renamed(fs: Client, top: str) -> None:
    fs.mkdir(f"{top}/a")

    async def find_type_and_replace(path: str) -> EntryType:
        found = fs.stat(path).type
        fs.rmdir(path)
        fs.write(path, b"x")
        return found

    request = TransactionRequest(operations=[RenameOperation(source=f"{top}/a", target=f"{top}/day/")])
    resolved = await resolve_directory_targets(request, find_type_and_replace)
    status, _ = send(fs, "POST", "/v1/transactions", resolved.model_dump(by_alias=True, exclude_none=True))
    assert (status, files_below(fs, top)) == (412, {"a"})


def test_routes_reject_contents_without_a_name(fs: Client, top: str) -> None:
    day = f"{top}/day/"
    responses = [
        send(fs, "PUT", f"/v1/files{day}", b"x"),
        send(fs, "PUT", f"/v1/files{top}/day%2F", b"x"),
        send(fs, "PUT", f"/v1/files{day}", bytes(300_000)),
        send(fs, "PATCH", f"/v1/files{day}", b"x", {"Raftfs-Append": "true"}),
        send(fs, "POST", "/v1/compose", {"path": day, "parts": [{"text": "x"}]}),
        send(fs, "POST", f"/v1/uploads?path={day}", b"", {"Upload-Length": "0"}),
        send(fs, "POST", "/v1/transactions", {"do": [{"op": "write", "path": day, "text": "x"}]}),
        send(fs, "POST", "/v1/transactions", {"do": [{"op": "append", "path": day, "text": "x"}]}),
        send(fs, "POST", "/v1/transactions", {"do": [{"op": "compose", "path": day, "parts": [{"text": "x"}]}]}),
    ]
    for status, problem in responses:
        assert status in (400, 409), problem
        assert "slash" in problem["detail"]
        assert problem["outcome"] == "not_applied"
    assert files_below(fs, top) == set()


def test_routes_put_named_files_into_the_directory(fs: Client, top: str) -> None:
    fs.write(f"{top}/d/a", b"x", parents=True)

    def move(source: str, target: str) -> dict[str, Any]:
        return {"from": f"{top}/{source}", "to": f"{top}/{target}", "parents": True}

    assert send(fs, "POST", "/v1/copy", move("d/a", "copy/"))[1]["path"] == f"{top}/copy/a"
    assert send(fs, "POST", "/v1/copy", move("d", "tree/"))[1]["path"] == f"{top}/tree"
    operations = [{"op": "rename", **move("d", "e/")}, {"op": "copy", **move("e/a", "tx/")}]
    assert send(fs, "POST", "/v1/transactions", {"do": operations})[0] == 200
    fs.remove(f"{top}/copy/a")
    fs.remove(f"{top}/tree", recursive=True)
    assert send(fs, "POST", "/v1/undelete", move("copy/a", "file/"))[1]["path"] == f"{top}/file/a"
    assert send(fs, "POST", "/v1/undelete", move("tree", "directory/"))[1]["path"] == f"{top}/directory"
    tus = {"Upload-Length": "0", "Upload-Metadata": f"filename {base64.b64encode(b'a').decode()}"}
    assert send(fs, "POST", f"/v1/uploads?path={top}/tus/&parents=true", b"", tus)[0] == 201
    assert files_below(fs, top) == {"e/a", "tx/a", "file/a", "directory/a", "tus/a"}


@pytest.mark.parametrize(("source", "moved"), [("d/a", "day/a"), ("d", "day")])
def test_retried_rename_gets_its_first_response(fs: Client, top: str, source: str, moved: str) -> None:
    fs.write(f"{top}/d/a", b"x", parents=True)
    move = {"from": f"{top}/{source}", "to": f"{top}/day/", "parents": True}
    key = {"Idempotency-Key": f"retried-rename-{top.strip('/')}"}
    first = send(fs, "POST", "/v1/rename", move, key)
    assert (first[0], first[1]["path"]) == (200, f"{top}/{moved}")
    assert send(fs, "POST", "/v1/rename", move, key) == first


def test_open_file_keeps_its_name(fs: Client, top: str, tmp_path: Path) -> None:
    for name in ("a", "b"):
        (tmp_path / name).write_text(name)
    with (tmp_path / "a").open("rb") as file:
        fs.put(file, f"{top}/day/", parents=True)
    with (tmp_path / "b").open("rb") as file, fs.transaction() as tx:
        tx.put(file, f"{top}/day/")
    assert {path: fs.read_text(f"{top}/{path}") for path in files_below(fs, top)} == {"day/a": "a", "day/b": "b"}
