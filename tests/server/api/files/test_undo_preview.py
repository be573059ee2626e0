"""The preview of an undo lists everything that the undo does, and a confirmed undo does nothing else."""

import random

import pytest

from raftfs import errors
from tests.copying.replication.standby_checker import read_tree
from tests.server.api.files.undo_site import Site, change_randomly, results, site, write_all
from tests.system.security.token_requests import ROOT, send

__all__ = ["site"]  # a fixture


async def test_preview_lists_the_files_that_are_removed_after_their_directory_has_returned(site: Site) -> None:
    _, admin, thief, other = site
    since = await write_all(other, "/docs/old", "/gone/old")
    good = await read_tree(admin)
    await write_all(thief, "/docs/new/file", "/gone/new")
    await thief.rename("/docs", "/docs2")
    await thief.remove("/gone", recursive=True)
    planned = await admin.history.undo("thief", since=since, dry_run=True)
    removed = dict.fromkeys(["/docs/new/file", "/docs/new", "/gone/new"], "removed")
    assert results(planned) == {"/docs": "moved", "/gone": "restored"} | removed
    assert (await admin.history.undo("thief", since=since, confirmed=planned)).changes == planned.changes
    assert await read_tree(admin) == good


async def test_confirmed_undo_stops_before_a_step_that_was_not_shown(site: Site) -> None:
    _, admin, thief, other = site
    await write_all(thief, "/new/bad")
    await write_all(other, "/new/good")
    planned = await admin.history.undo("thief", since=0, dry_run=True)
    assert results(planned) == {"/new/bad": "removed", "/new": "conflict"}
    await other.remove("/new/good")
    with pytest.raises(errors.PreconditionFailed, match="did not show that /new would be removed") as stopped:
        await admin.history.undo("thief", since=0, confirmed=planned)
    assert stopped.value.outcome == "not_applied"
    assert await admin.exists("/new/bad")


async def test_confirmed_undo_leaves_what_the_author_wrote_after_the_preview(site: Site) -> None:
    _, admin, thief, _ = site
    await write_all(thief, "/shown")
    planned = await admin.history.undo("thief", since=0, dry_run=True)
    await write_all(thief, "/later")
    assert results(await admin.history.undo("thief", since=0, confirmed=planned)) == {"/shown": "removed"}


async def test_page_is_rejected_if_its_plan_has_changed(site: Site) -> None:
    cluster, admin, thief, other = site
    await write_all(thief, "/new/bad")
    body = {"author": "thief", "since": 0, "until": await write_all(other, "/new/good")}
    planned = (await send(cluster.urls[0], "POST", "/v1/undo", ROOT, body | {"dry_run": True})).json
    await other.remove("/new/good")
    assert (await send(cluster.urls[0], "POST", "/v1/undo", ROOT, body | {"if_plan": planned["plan"]})).status == 412
    assert await admin.exists("/new/bad")


async def test_confirmed_restore_of_a_directory_continues_path_by_path_if_it_is_rejected(site: Site) -> None:
    _, admin, thief, other = site
    since = await write_all(other, "/small/dir/a", "/small/dir/b")
    await write_all(thief, "/earlier/bad")
    await write_all(other, "/earlier/good")
    await thief.remove("/small/dir", recursive=True)
    await admin.admin.quotas.set("/small", bytes_max=len("/small/dir/a"))
    planned = await admin.history.undo("thief", since=since, dry_run=True)
    assert "/small/dir/a" not in results(planned)
    await other.remove("/earlier/good")
    with pytest.raises(errors.PreconditionFailed, match="/earlier would be removed") as stopped:
        await admin.history.undo("thief", since=since, confirmed=planned)
    assert stopped.value.outcome == "unknown"
    assert await admin.exists("/small/dir/a")


@pytest.mark.parametrize("seeds", [range(2), pytest.param(range(2, 150), marks=pytest.mark.deep)], ids=["few", "many"])
async def test_undo_of_random_changes_stays_within_its_preview(site: Site, seeds: range) -> None:
    _, admin, thief, other = site
    for seed in seeds:
        rng = random.Random(seed)
        await change_randomly(other, rng, 6)
        since = await admin.revision()
        for client in rng.choices([thief, thief, thief, other], k=12):
            await change_randomly(client, rng, 1)
        planned = await admin.history.undo("thief", since=since, dry_run=True)
        done = await admin.history.undo("thief", since=since, confirmed=planned)
        removed = [{one.path for one in result.changes if one.result == "removed"} for result in (done, planned)]
        assert removed[0] <= removed[1], seed
        for snapshot in await admin.snapshots.list():
            await admin.snapshots.delete(snapshot.name)
