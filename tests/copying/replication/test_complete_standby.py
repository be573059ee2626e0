"""Which configuration a standby gets, what it keeps of its own, and what it reports as left out."""

import pytest

from raftfs import errors
from raftfs.client import AsyncClient
from raftfs.copying.portable.configuration_reader import read_configuration
from raftfs.copying.portable.configuration_writer import write_configuration
from raftfs.copying.portable.omissions import Omissions
from raftfs.copying.replication import count_missing, read_status
from raftfs.copying.replication.extras import EXTRAS, ExtrasRequest
from raftfs.copying.replication.target import Standby
from tests.copying.replication.standby_checker import catch_up, left_out


async def configure(site: AsyncClient) -> str:
    """Create one of most kinds of configuration, and return a share link."""
    await site.admin.tokens.create("alice", ["writer:/team"], s3=True)
    await site.admin.quotas.set("/team", files_max=5)
    await site.admin.cluster.set_settings({"history_versions": 7, "snapshot_every_s": 86_400})
    await site.shares.create("/team", public=True)
    return await site.shares.create("/team/plan")


@pytest.mark.parametrize(
    ("stored", "extras", "without", "expected"),
    [
        (["tokens"], None, [], {"tokens"}),
        (["complete", "tokens"], None, [], {"complete", "tokens"}),
        (["complete", "tokens"], ["quotas"], [], {"quotas"}),
        (["complete", "tokens"], [], [], set()),
        ([], ["all"], [], {"complete", *EXTRAS}),
        ([], None, ["tokens"], {"complete", *EXTRAS} - {"tokens"}),
    ],
)
def test_a_request_changes_the_stored_choice(stored, extras, without, expected):
    assert ExtrasRequest(extras, without).resolve(stored) == sorted(expected)


async def test_a_new_standby_gets_everything_and_keeps_its_own_credentials(clusters):
    source, target = await clusters.new("a", "/team/plan", auth=True), await clusters.new("b", auth=True)
    sites = source, target
    link = await configure(source)
    await target.admin.tokens.create("own", ["reader:/"])
    await source.admin.tokens.create("restored", ["reader:/"])
    tokens = await read_configuration(source, Omissions(), ["tokens"])
    await write_configuration(target, tokens, Omissions(), replace=False)
    await target.admin.tokens.revoke("alice")
    await catch_up(sites)
    assert await left_out(target) == {}
    assert await target.shares.list() == await source.shares.list()
    assert await target.admin.quotas.list() == await source.admin.quotas.list()
    assert await target.admin.cluster.settings() == await source.admin.cluster.settings()
    copied, own, restored = await target.admin.tokens.list()
    assert [copied, restored] == await source.admin.tokens.list()
    (snapshot,) = await target.snapshots.list()
    assert snapshot.created_ms == (await source.snapshots.list())[0].created_ms
    assert await target.read("/team/plan", revision=snapshot.revision) == b"/team/plan"

    length = clusters.log_length(target)
    await catch_up(sites)
    assert clusters.log_length(target) - length <= 4, "only the lease and the lag reports"

    await target.shares.create("/team")
    await source.shares.delete(link)
    for name in ("alice", "restored"):
        await source.admin.tokens.revoke(name)
    await source.snapshots.delete(snapshot.name)
    await catch_up(sites)
    assert await target.admin.tokens.list() == [own]
    assert sorted((one.path, one.type) for one in await target.shares.list()) == [
        ("/team", "link"),
        ("/team", "public"),
    ]
    assert await target.snapshots.list() == [snapshot]


async def test_what_is_not_selected_or_not_readable_is_counted(clusters):
    source, target = await clusters.new("a", "/team/plan", auth=True), await clusters.new("b", auth=True)
    await configure(source)
    await catch_up((source, target), extras=[])
    secrets = {"credential": 1, "share link": 1}
    others = {"quota": 1, "cluster setting": 2, "public share": 1, "scheduled snapshot": 1}
    assert await left_out(target) == secrets | others
    assert count_missing(await read_status(target)) == 0

    async with AsyncClient(
        source.options.endpoints, token=await source.admin.tokens.create("r", ["reader:/"])
    ) as reader:
        await catch_up((reader, target), extras=["all"])
        with pytest.raises(errors.Forbidden, match="cannot replicate tokens"):
            await catch_up((reader, target), extras=["tokens"])
    assert await left_out(target) == {"credential": 2, "share link": 1, "cluster setting": 1}
    assert [one.lag.failed_files for one in (await read_status(source)).lags] == [3]


async def test_a_complete_standby_delays_settings_that_weaken_its_history(sites):
    source, target = sites
    await catch_up(sites, extras=["all"])
    before = await target.admin.cluster.settings()
    await source.admin.cluster.set_settings({"history_age_s": 0, "history_versions": 99})
    await catch_up(sites)
    assert await target.admin.cluster.settings() == before.model_copy(update={"history_versions": 99})
    assert await left_out(target) == {"cluster setting": 1}

    standby = await Standby.load(target)
    due = standby.progress.delayed_settings["history_age_s"].model_copy(update={"due_ms": 1})
    await standby.save_progress(delayed_settings={"history_age_s": due})
    await catch_up(sites)
    assert (await target.admin.cluster.settings()).history_age_s == 0
    assert (await read_status(target)).progress.delayed_settings == {}


async def test_shares_and_links_end_and_stay_as_they_do_at_the_source(clusters):
    source = await clusters.new("a", "/kept/f", "/deleted/f", "/reused/f", "/moved/f", auth=True)
    target = await clusters.new("b", auth=True)
    sites = source, target
    empty = await source.revision()
    await source.write("/later", b"")
    await source.shares.create("/later")
    secret = await source.admin.tokens.create("alice", ["writer:/"])
    async with AsyncClient(source.options.endpoints, token=secret) as alice:
        for name in ("kept", "deleted", "reused", "moved"):
            await alice.shares.create(f"/{name}/f")
            await source.shares.create(f"/{name}", public=True)
    await catch_up(sites)
    assert await target.shares.list() == await source.shares.list()

    await source.remove("/deleted", recursive=True)
    await source.remove("/reused", recursive=True)
    await source.write("/reused/f", b"private", parents=True)
    await source.rename("/moved", "/elsewhere")
    await source.admin.tokens.create("alice", ["writer:/"], replace=True)
    await source.snapshots.create("past", revision=empty)  # the standby removes /later for a moment
    await catch_up(sites)
    assert sorted(one.path for one in await target.shares.list()) == ["/kept", "/kept/f", "/later"]
    assert await target.shares.list() == await source.shares.list()

    await source.admin.tokens.revoke("alice")
    await catch_up(sites)
    assert sorted(one.path for one in await target.shares.list()) == ["/kept", "/later"]
    assert await left_out(target) == {}
