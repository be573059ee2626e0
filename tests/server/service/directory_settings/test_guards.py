"""What the leader rejects so that quotas and history policies stay in effect, and what it still allows."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftfs import errors
from raftfs.common.buckets import BucketConfiguration
from raftfs.server.service import WriteOptions
from raftfs.server.state import commands as c
from raftfs.server.state.access.tokens import find_token
from raftfs.server.state.files.quota_list import UnsearchedNames, search_quota_paths
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.history import read_kept_usage
from raftfs.server.state.rules import KEEPING_ROWS_PER_COMMAND
from raftfs.server.state.version_tables.history_policies import find_history_policy
from tests.server.service.directory_settings.site import APP, NO_VERSIONS, QUOTA, UNLIMITED, Site, populated_site
from tests.support.three_services import until

REPORTS = "/bucket/reports"
SCRATCH = "/bucket/scratch"
VERSIONING = BucketConfiguration(versioning="Enabled")


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[Site]:
    async with populated_site(tmp_path) as site:
        yield site


def exchange(first: str, second: str) -> list[c.Command]:
    return [c.Rename(first, f"{first}~"), c.Rename(second, first), c.Rename(f"{first}~", second)]


# History policies


async def test_nobody_shortens_a_history_with_versions_by_renaming(site: Site) -> None:
    await site.run(None, site.write(f"{REPORTS}/logs/f"))
    requests = [
        [c.Rename(SCRATCH, REPORTS, replace=True)],
        [c.Remove(REPORTS, recursive=True), c.Rename(SCRATCH, REPORTS)],
        [c.Rename("/bucket/work", REPORTS, replace=True)],  # the policy is that of a subdirectory
        [c.Rename("/plain/staging", REPORTS, replace=True)],
        exchange(SCRATCH, REPORTS),
        exchange(REPORTS, SCRATCH),
    ]
    for caller in (None, await site.caller("admin"), await site.caller("writer")):
        for operations in requests:
            with pytest.raises(errors.Forbidden, match=r"from all versions to \d versions.*raftfs history-policy"):
                await site.run(caller, *operations)


@pytest.mark.parametrize(("path", "policy"), [(REPORTS, UNLIMITED), (REPORTS, NO_VERSIONS), (SCRATCH, None)])
async def test_the_advice_lets_the_directories_be_swapped(site: Site, path: str, policy: c.HistoryPolicy) -> None:
    await site.run(None, c.SetHistoryPolicy(path, policy))
    before = site.reader.run_query(find_history_policy, REPORTS)
    await site.run(await site.caller("writer"), *exchange(SCRATCH, REPORTS))
    assert site.reader.run_query(find_history_policy, REPORTS) == before


async def test_versions_that_a_job_has_not_reached_count(site: Site) -> None:
    for batch in range(KEEPING_ROWS_PER_COMMAND // 100 + 1):
        await site.run(None, *(c.CommitFile(f"/bucket/big/a/{batch}-{n}", 0, b"", parents=True) for n in range(100)))
    await site.run(None, site.write("/bucket/big/z/f"))
    await site.run(None, c.Remove("/bucket/big", recursive=True))
    assert site.reader.run_query(read_kept_usage, "/bucket/big/z") == (0, 0)
    with pytest.raises(errors.Forbidden, match="deletes versions permanently"):
        await site.run(None, c.Rename(SCRATCH, "/bucket/big/z", parents=True))
    await site.run(None, c.Rename(SCRATCH, "/bucket/big/never-used", parents=True))


async def test_a_deleted_bucket_keeps_its_versions_until_it_returns(site: Site) -> None:
    await site.run(None, c.Remove("/bucket", recursive=True))
    with pytest.raises(errors.Forbidden, match="deletes versions permanently"):
        await site.run(None, c.Rename("/plain/staging", REPORTS, parents=True))
    await site.run(None, c.SetHistoryPolicy("/", UNLIMITED))  # which its own policies override again
    await site.run(await site.caller("writer"), c.Undelete("/bucket"))
    assert site.reader.run_query(find_history_policy, SCRATCH).policy == NO_VERSIONS


async def test_restoring_a_directory_does_not_revive_a_policy_over_newer_versions(site: Site) -> None:
    await site.run(None, c.Remove("/bucket", recursive=True))
    await site.run(None, c.MakeDirectory("/bucket"), c.ConfigureBucket("/bucket", ["versioning"], VERSIONING))
    await site.run(None, site.write(f"{SCRATCH}/f"))
    await site.run(None, c.Remove(SCRATCH, recursive=True))
    app = await site.caller(APP)
    with pytest.raises(errors.Forbidden, match=f"history-policy delete {SCRATCH}"):
        await site.run(app, c.Undelete(SCRATCH))
    await site.run(None, c.SetHistoryPolicy(SCRATCH, None))
    await site.run(app, c.Undelete(SCRATCH))


_NEED_DELETE_VERSIONS = {
    "a shorter policy at an unused path": [c.Rename(SCRATCH, "/bucket/next-year")],
    "a policy leaves its path": [c.Rename("/plain/team", "/plain/old")],
    "files come under a shorter policy": [c.Rename("/plain/prod", "/plain/staging", replace=True)],
    "moved and deleted at once": [c.Rename("/plain/prod", "/plain/old"), c.Remove("/plain/old/f")],
    "removed twice": [c.Remove(REPORTS, recursive=True), c.MakeDirectory(REPORTS), c.Remove(REPORTS)],
}


@pytest.mark.parametrize("case", _NEED_DELETE_VERSIONS)
async def test_keeping_less_in_future_needs_the_permission_to_delete_versions(site: Site, case: str) -> None:
    with pytest.raises(errors.Forbidden, match=r"requires delete-versions:/.*history policy"):
        await site.run(await site.caller(APP), *_NEED_DELETE_VERSIONS[case])
    await site.run(await site.caller("writer"), *_NEED_DELETE_VERSIONS[case])


async def test_harmless_changes_need_no_further_permission(site: Site) -> None:
    app = await site.caller(APP)
    for operations in (
        [c.Rename(REPORTS, "/bucket/archive")],
        [c.Rename("/bucket/archive", f"{SCRATCH}/archive")],  # its versions stay at the old path
        [c.Rename(SCRATCH, "/plain/scratch")],
        [c.Copy("/plain/scratch", REPORTS)],
        exchange(REPORTS, "/plain/scratch/archive"),
        [c.Rename("/plain/staging", "/bucket/work/logs", replace=True)],  # which has its own policy
        [c.MakeDirectory("/plain/live")],
        [c.Remove("/plain/live", "directory"), c.Rename("/plain/prod", "/plain/live")],
        [c.Rename(f"{QUOTA}/f", f"{QUOTA}/g")],
        [site.write("/bucket/t"), c.Rename("/bucket/t", "/bucket/1"), site.write("/bucket/t"), c.Remove("/bucket/t")],
        [c.Remove(REPORTS, recursive=True), c.MakeDirectory(REPORTS)],
    ):
        await site.run(app, *operations)


async def test_a_retry_gets_the_result_of_its_first_attempt(site: Site) -> None:
    rename = c.Rename("/plain/staging", "/plain/new")
    first = await site.run(None, rename, key="once")
    await site.run(None, c.SetHistoryPolicy("/plain/new", None))
    await site.run(None, c.SetHistoryPolicy("/plain", UNLIMITED))
    await site.run(None, c.ImportHistoryPolicy("/plain/staging", NO_VERSIONS, None))
    with pytest.raises(errors.Forbidden):
        await site.run(None, rename, key="another")
    again = await site.run(None, rename, key="once")
    assert (again.replayed, again.revision) == (True, first.revision)


# Quotas


async def test_a_quota_is_not_lifted_through_a_directory_above_it(site: Site) -> None:
    writer = await site.caller("writer")
    revision = site.reader.revision()
    for top in (QUOTA, "/plain/home"):
        for command in (
            c.Remove(top, recursive=True),
            c.Rename(top, "/plain/old"),
            c.Rename(REPORTS, top, replace=True),
            c.Copy(REPORTS, top, replace=True),
            c.Undelete(top, revision, replace=True),
        ):
            with pytest.raises(errors.Forbidden, match=f"requires admin:/plain/home.*{QUOTA} has a quota"):
                await site.run(writer, command)
    with pytest.raises(errors.Forbidden, match="a directory in /plain/home has a quota") as denied:
        await site.run(await site.caller("delete"), c.Remove("/plain/home", recursive=True))
    assert "ann" not in denied.value.detail
    await site.run(await site.caller("admin", "/plain/home"), c.Remove("/plain/home", recursive=True))


async def test_a_quota_is_found_behind_one_that_the_caller_administers(site: Site) -> None:
    await site.run(None, c.MakeDirectory("/plain/home/a/mine", parents=True))
    await site.run(None, c.SetQuota("/plain/home/a/mine", files=1))
    caller = await site.caller("writer")
    caller.grants = [*caller.grants, c.Grant("admin", "/plain/home/a")]
    with pytest.raises(errors.Forbidden, match=f"{QUOTA} has a quota"):
        await site.run(caller, c.Remove("/plain/home", recursive=True))


@pytest.mark.parametrize("entries_max", [1, 2, 25, 1000])
async def test_the_search_for_quotas_resumes_anywhere(site: Site, entries_max: int) -> None:
    quotas = [QUOTA, f"{QUOTA}/nested", "/plain/a", "/plain/team/books/empty", "/plain/z"]
    for path in quotas:
        await site.run(None, c.MakeDirectory(path, exist_ok=True))
        await site.run(None, c.SetQuota(path, files=100))
    pending = [UnsearchedNames(site.reader.run_query(stat_path, "/plain").inode, "/plain")]
    found = []
    while pending:
        found += site.reader.run_query(search_quota_paths, pending, entries_max)
    assert sorted(found) == sorted(quotas)


# Commands that the leader has not applied yet

_RACES = {
    "a policy is moved": (c.Rename("/plain/staging", "/plain/new/d"), c.Rename("/plain/new", "/bucket/new")),
    "a policy is set": (c.SetHistoryPolicy("/plain/new", NO_VERSIONS), c.Rename("/plain/new", "/bucket/new")),
    "a quota is moved": (c.Rename(QUOTA, "/plain/new/d"), c.Remove("/plain/new", recursive=True)),
    "a quota is set": (c.SetQuota("/plain/new", files=1), c.Remove("/plain/new")),
    "versioning begins": (
        c.ConfigureBucket("/plain", ["versioning"], VERSIONING),
        c.Rename("/plain/staging", "/plain/next-year"),
    ),
}


@pytest.mark.parametrize("race", _RACES)
@pytest.mark.parametrize("is_abandoned", [False, True])
async def test_a_check_sees_the_commands_before_it_in_the_log(site: Site, race: str, is_abandoned: bool) -> None:
    earlier, later = _RACES[race]
    app = await site.caller(APP)
    await site.run(None, c.MakeDirectory("/plain/new"))
    site.consensus.resumed.clear()
    first = asyncio.create_task(site.run(None, earlier))
    await until(lambda: bool(site.consensus.in_flight))
    if is_abandoned:
        first.cancel()
    second = asyncio.create_task(site.run(app, later))
    await asyncio.wait([second], timeout=0.05)  # time to overtake the first, if it could
    site.consensus.resumed.set()
    with pytest.raises(errors.Forbidden):
        await second
    await asyncio.wait([first])


@pytest.mark.parametrize("race", ["a policy is moved", "a quota is set"])
async def test_a_new_leader_first_applies_what_its_predecessor_has_committed(tmp_path: Path, race: str) -> None:
    earlier, later = _RACES[race]
    async with populated_site(tmp_path, nodes=3) as site:
        app = await site.caller(APP)
        await site.run(None, c.MakeDirectory("/plain/new"))
        site.cluster.log.slow.add("n2")
        await site.run(None, earlier)
        site.cluster.log.slow.clear()
        site.cluster.log.set_leader("n2")
        with pytest.raises(errors.Forbidden):
            await site.run(app, later)


async def test_a_user_is_not_replaced_while_it_is_being_created(site: Site) -> None:
    lead = await site.caller("admin", "/plain")
    policy = c.AccessPolicy("p", "{}", [c.Grant("reader", "/plain")])
    create = c.SetUser("bob", c.ChosenSecret("a secret", bytes(32)), policies=["p"], built_in=[policy])
    replace = c.TokenCreate("bob", policy.grants, replace=True)
    results = await asyncio.gather(site.run(None, create), site.run(lead, replace), return_exceptions=True)
    assert isinstance(results[1], errors.Forbidden)
    assert site.reader.run_query(find_token, name="bob").policies == ["p"]


async def test_only_overlapping_changes_of_directories_wait_and_not_for_ever(site: Site) -> None:
    await site.run(None, site.write("/bucket/1"), site.write("/bucket/2"))
    site.consensus.resumed.clear()
    commands = [
        c.Rename("/plain/staging", "/plain/new"),
        c.Rename(REPORTS, "/bucket/archive"),
        c.Rename("/bucket/1", "/bucket/current", replace=True),
        c.Rename("/bucket/2", "/bucket/current", replace=True),
        site.write("/plain/staging/f"),
    ]
    tasks = [asyncio.create_task(site.run(None, command)) for command in commands]
    await until(lambda: len(site.consensus.in_flight) == len(commands))
    with pytest.raises(errors.Unavailable, match="earlier changes") as late:
        await site.cluster.leader.proposer.write(c.Remove("/plain/new", recursive=True), WriteOptions(timeout_s=0.01))
    assert late.value.outcome == "not_applied"
    site.consensus.resumed.set()
    await asyncio.gather(*tasks)
    await site.run(None, c.Remove("/plain/new", recursive=True))
