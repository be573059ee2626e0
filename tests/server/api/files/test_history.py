"""Old versions, undelete, snapshots and retention over HTTP."""

import asyncio
from typing import Any

from raftfs import AsyncClient
from raftfs.server.service.options import WriteOptions
from raftfs.server.state.commands import SnapshotCreate
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.api.calls import ApiDriver


async def test_old_version_can_be_listed_read_and_restored(api: ApiDriver) -> None:
    for text in (b"one", b"two!", b"three"):
        await api("PUT", "files/d/f?parents", text)
    assert (await api("DELETE", "dirs/d?recursive"))[0] == 204
    status, found = await api("GET", "history/d/f?limit=2")
    assert (status, found["revision"]) == (200, 4)
    assert [(one["size"], one["at"], one["removed"]) for one in found["versions"]] == [(5, 3, True), (4, 2, False)]
    (oldest,) = (await api("GET", f"history/d/f?before={found['next']}"))[1]["versions"]
    assert await api("GET", f"files/d/f?revision={oldest['at']}") == (200, b"one")
    status, entry = await api("POST", "undelete", {"from": "/d"})
    assert (status, entry["path"], entry["type"]) == (201, "/d", "directory")
    assert await api("GET", "files/d/f") == (200, b"three")
    back = {"from": "/d/f", "revision": oldest["at"]}
    assert [(await api("POST", "undelete", back))[1]["code"]] == ["already_exists"]
    assert (await api("POST", "undelete", {**back, "to": "/new/f", "parents": True}))[0] == 201
    assert (await api("POST", "undelete", {**back, "replace": True}))[0] == 200
    assert await api("GET", "files/d/f") == await api("GET", "files/new/f") == (200, b"one")


async def test_conditional_undelete_does_not_select_a_later_deletion(api: ApiDriver) -> None:
    for text in (b"mine", b"theirs"):
        await api("PUT", "files/d/f?parents", text)
        await api("DELETE", "files/d/f")
        await api("DELETE", "dirs/d")
    later, earlier = [one["until"] for one in (await api("GET", "history/d"))[1]["versions"]]
    for as_removed in (True, False):
        body = {"from": "/d", "if_removed_by": earlier, "as_removed": as_removed}
        assert (await api("POST", "undelete", body))[1]["code"] == "precondition_failed"
    assert (await api("POST", "undelete", {"from": "/d", "if_removed_by": later}))[0] == 201
    assert await api("GET", "files/d/f") == (200, b"theirs")


async def test_history_names_the_path_before_a_move(api: ApiDriver) -> None:
    async def origins(path: str) -> list[str | None]:
        return [one.get("moved_from") for one in (await api("GET", f"history/{path}"))[1]["versions"]]

    await api("PUT", "files/a/f?parents", b"one")
    await api("POST", "rename", {"from": "/a", "to": "/b"})
    moves = [{"op": "rename", "from": "/b/f", "to": "/b/g"}, {"op": "rename", "from": "/b", "to": "/c"}]
    await api("POST", "transactions", {"do": moves})
    await api("PUT", "files/c/g", b"two")
    assert await origins("c/g") == [None, "/b/f"]
    assert await origins("b/f") == ["/a/f"]
    await api("DELETE", "files/c/g")
    await api("POST", "undelete", {"from": "/c/g"})
    assert await origins("c/g") == [None, None, "/b/f"]


async def test_directory_can_be_listed_at_a_past_time_and_shows_deleted_entries(api: ApiDriver) -> None:
    for name in ("a", "b"):
        await api("PUT", f"files/d/{name}?parents", name.encode())
    created_ms = (await api("GET", "history/d/b"))[1]["versions"][0]["modified_ms"]
    await asyncio.sleep(0.01)
    await api("DELETE", "files/d/a")
    assert [one["name"] for one in (await api("GET", "dirs/d"))[1]["entries"]] == ["b"]
    status, then = await api("GET", f"dirs/d?time_ms={created_ms}&limit=1")
    assert (status, [one["name"] for one in then["entries"]]) == (200, ["a"])
    assert [one["name"] for one in (await api("GET", f"dirs/d?cursor={then['next']}"))[1]["entries"]] == ["b"]
    (removed,) = (await api("GET", "history/d?removed"))[1]["versions"]
    assert (removed["path"], removed["at"]) == ("/d/a", then["revision"])
    assert await api("GET", f"files/d/a?revision={removed['at']}") == (200, b"a")
    assert [one["path"] for one in (await api("GET", "history/?removed&recursive"))[1]["versions"]] == ["/d/a"]
    wrong_ones = ("dirs/d?time_ms=1&revision=1", "history/d?removed&recursive&after=x", "history/d?removed&before=9")
    for wrong in wrong_ones:
        assert (await api("GET", wrong))[0] == 400
    assert (await api("GET", "history/d/b?removed"))[1]["code"] == "not_a_directory"


async def test_forget_permanently_deletes_versions_and_deletion_records(api: ApiDriver) -> None:
    for text in (b"good", b"password", b"better"):
        await api("PUT", "files/f", text)
    body = {"path": "/f", "revisions": [2]}
    status, done = await api("POST", "forget", body)
    assert (status, done) == (200, {"versions": [2], "removals": [], "detail": "", "revision": 3})
    assert (await api("POST", "forget", body))[1]["versions"] == []
    assert [one["revision"] for one in (await api("GET", "history/f"))[1]["versions"]] == [3, 1]
    assert (await api("POST", "forget", {**body, "revisions": [3], "if_match": 2}))[0] == 412
    assert (await api("POST", "forget", {**body, "revisions": [3]}))[1]["revision"] == 4
    assert await api("GET", "files/f") == (200, b"good")
    await api("DELETE", "files/f")
    assert [one["revision"] for one in (await api("GET", "history/f"))[1]["removals"]] == [5]
    assert (await api("POST", "forget", {**body, "revisions": [5]}))[1]["removals"] == [5]
    assert await api("GET", "files/f") == (200, b"good")


async def trash_file(api: ApiDriver, name: str) -> dict[str, object]:
    """Write two versions of a file and delete it. Return its item for ``forget/trash``."""
    await api("PUT", f"files/{name}", b"first")
    _, written = await api("PUT", f"files/{name}", b"last")
    await api("DELETE", f"files/{name}")
    return {"path": f"/{name}", "deleted_at": written["revision"] + 1}


async def test_emptying_the_trash_skips_restored_files_and_repeats_its_results(api: ApiDriver) -> None:
    body = {"files": [await trash_file(api, name) for name in ("gone", "restored", "reused", "moved")]}
    await api("POST", "undelete", {"from": "/restored"})
    await api("PUT", "files/reused", b"new")
    await api("POST", "undelete", {"from": "/moved"})
    await api("POST", "rename", {"from": "/moved", "to": "/arrived"})
    for _ in range(2):
        _, done = await api("POST", "forget/trash", body, **{"Idempotency-Key": "one request"})
        assert [one["result"] for one in done["results"]] == ["deleted", "skipped", "skipped", "skipped"]
    assert (await api("GET", "history/gone"))[1]["versions"] == []
    assert len((await api("GET", "history/reused"))[1]["versions"]) == 3
    assert await api("GET", "files/restored") == await api("GET", "files/arrived") == (200, b"last")
    assert (await api("POST", "forget/trash", body))[1]["results"][0]["result"] == "skipped"


async def test_emptying_the_trash_never_deletes_a_file_that_is_restored_meanwhile(api: ApiDriver) -> None:
    names = [f"f{number}" for number in range(16)]
    body = {"files": [await trash_file(api, name) for name in names]}

    async def restore_in_turn() -> list[str]:
        return [name for name in names if (await api("POST", "undelete", {"from": f"/{name}"}))[0] == 201]

    restored, (_, done) = await asyncio.gather(restore_in_turn(), api("POST", "forget/trash", body))
    for name, one in zip(names, done["results"], strict=True):
        assert (one["result"] == "deleted") == (name not in restored)
    for name in restored:
        assert await api("GET", f"files/{name}") == (200, b"last")


async def test_snapshot_protects_its_revision_from_pruning(api: ApiDriver, cluster: InProcessCluster) -> None:
    await api("PUT", "files/f", b"old")
    status, created = await api("POST", "snapshots", {"name": "before", "expires_s": 60})
    assert (status, created["name"], created["revision"]) == (201, "before", 1)
    assert created["expires_ms"] - created["created_ms"] == 60_000
    status, created = await api("POST", "snapshots", {"name": "before", "revision": 1})
    assert (status, created["expires_ms"]) == (200, None)
    assert await api("GET", "snapshots") == (200, {"snapshots": [created]})
    for text in (b"newer", b"newest"):
        await api("PUT", "files/f", text)
    status, settings = await api("PATCH", "cluster/settings", {"history_age_s": 0})
    assert (status, settings["history_age_s"], settings["history_versions"]) == (200, 0, 20)
    assert await api("GET", "cluster/settings") == (200, settings)
    (node,) = cluster.nodes.values()
    await node.service.retention.prune_history()
    assert await api("GET", "files/f?revision=1") == (200, b"old")
    status, problem = await api("GET", "files/f?revision=2")
    assert (status, problem["code"]) == (410, "pruned")
    assert problem["detail"] == "revision 2 was pruned; the history is complete from revision 3 on"
    assert (await api("DELETE", "snapshots/before"))[0] == 204
    assert (await api("DELETE", "snapshots/before"))[1]["code"] == "snapshot_not_found"
    await node.service.retention.prune_history()
    assert (await api("GET", "files/f?revision=1"))[0] == 410
    assert (await api("POST", "undelete", {"from": "/f", "revision": 1, "replace": True}))[0] == 410
    assert await api("GET", "files/f") == (200, b"newest")
    assert (await api("PATCH", "cluster/settings", {"history_age_s": None}))[1]["history_age_s"] == 30 * 24 * 3600


INVALID_REQUESTS: list[tuple[str, str, Any, int, str]] = [
    ("GET", "history/f?revision=1", None, 400, "unknown query parameter 'revision'"),
    ("POST", "undelete", {"path": "/f"}, 400, "from: is required"),
    ("POST", "undelete", {"from": "/f", "revision": -1}, 400, "revision: must be at least 0"),
    ("POST", "undelete", {"from": "/f"}, 404, "the history contains no deleted file or directory at /f"),
    ("POST", "forget", {"path": "/f", "revisions": []}, 400, "specify at least one item in revisions"),
    ("POST", "forget", {"path": "/", "revisions": [1]}, 409, "/ is a directory"),
    ("POST", "snapshots", {"name": "a/b"}, 400, "a snapshot name must not be empty or contain a slash"),
    ("POST", "snapshots", {"name": "a", "revision": 99}, 400, "revision"),
    ("PATCH", "cluster/settings", {"colour": 1}, 400, "colour: unknown field; valid fields: history_age_s"),
    ("PATCH", "cluster/settings", {"history_versions": -1}, 400, "history_versions"),
]


async def test_invalid_history_requests_are_rejected_with_a_reason(api: ApiDriver) -> None:
    for method, target, body, status, words in INVALID_REQUESTS:
        actual, problem = await api(method, target, body)
        assert (actual, words in problem["detail"]) == (status, True), (target, body, problem)


async def test_existing_snapshot_named_like_a_relative_time_stays_usable(cluster: InProcessCluster) -> None:
    async with AsyncClient(cluster.urls[0]) as client:
        await client.write("/f", b"in the snapshot")
        # As an earlier release created it, without the check of the route.
        await cluster.nodes["n1"].service.proposer.write(SnapshotCreate("1d", None, None), WriteOptions())
        await client.write("/f", b"later")
        assert await client.read("/f", at="1d") == b"in the snapshot"
        assert (await client.snapshots.create("1d", at="1d")).name == "1d"
        await client.snapshots.delete("1d")
