"""The commands suggested by each ``raftfs replicate`` error resolve it. Each scenario provokes one error, runs the
commands in its message, and checks the result. The last test fails if a function in ``advice`` has no scenario."""

import asyncio
import inspect
import json
import logging
import re
import shlex
from collections import defaultdict
from pathlib import Path

import pytest

from raftfs.copying.replication import advice, fail_back, follow, promote, read_status
from raftfs.copying.replication.target import Standby
from raftfs.models.replication import Marker
from raftfs_cli.main import run
from tests.copying.replication.clusters import interrupt_large_change, read_files
from tests.copying.replication.fake_s3_provider import MARKER, running_provider
from tests.copying.replication.site_contents import write_long_path
from tests.copying.replication.standby_checker import catch_up

BUCKET = "s3://copy"
SCENARIOS = defaultdict(list)


def scenario_for(function, *remedies: tuple[int, ...]):
    """Register a scenario for an ``advice`` function. Each remedy lists commands to run, by index in the message."""

    def decorate(test):
        SCENARIOS[function].append(test)
        return pytest.mark.parametrize("operator", [(way, remedies) for way in remedies], indirect=True, ids=str)(test)

    return decorate


class Operator:
    def __init__(self, capfd, remedy: tuple[int, ...], remedies) -> None:
        self._capfd, self.remedy, self._count = capfd, remedy, len({number for one in remedies for number in one})

    async def run(self, *words: str) -> tuple[int, str]:
        self._capfd.readouterr()
        code = await asyncio.to_thread(run, list(words))
        return code, self._capfd.readouterr().err

    async def fail_and_resolve(self, source, target, *words: str, saying: str, verb: str = "run") -> None:
        """Run ``raftfs replicate``, which must fail, and then the commands that it suggests."""
        sites = ["--from", source.options.endpoints[0]] if source else []
        to = target if isinstance(target, str) else target.options.endpoints[0]
        code, message = await self.run("replicate", verb, *sites, "--to", to, *words)
        assert (code != 0, saying in message) == (True, True), message
        await self.run_suggested_commands(message)

    async def run_suggested_commands(self, message: str) -> None:
        commands = re.findall(r"`raftfs ([^`]+)`", message)
        assert len(commands) == self._count, f"the scenario does not run every command: {message}"
        for number in self.remedy:
            code, output = await self.run(*shlex.split(commands[number]))
            assert code == 0, f"{commands[number]}: {output}"


@pytest.fixture
def operator(request, capfd, caplog):
    caplog.set_level(
        logging.WARNING, "raftfs.copying.replication"
    )  # the command changes the level, and this restores it
    return Operator(capfd, *request.param)


@pytest.fixture
async def pair(clusters):
    """A source with the file /d/common, and its standby."""
    a, b = await clusters.new("a", "/d/common"), await clusters.new("b")
    await catch_up((a, b), ["/d"])
    return a, b


async def assert_is_standby(source, target, *paths: str) -> None:
    """Assert that the target is a working standby of the source, and has exactly these files."""
    marker = (await read_status(target)).marker
    assert not marker.is_promoted
    assert marker.source == (await source.admin.cluster.status()).cluster_id
    assert sorted(await read_files(target)) == sorted(paths)
    await source.write(f"{marker.paths[0].rstrip('/')}/next", b"next", parents=True)
    await catch_up((source, target), marker.paths)
    assert b"next" in (await read_files(target)).values()


async def replicate_until_logged(caplog, text: str, source, target) -> str:
    """Run a replicator until it logs this text, and return that message."""
    running = asyncio.create_task(follow(source, target, ["/d"]))
    while not (found := [line for line in caplog.messages if text in line]):
        assert not (await asyncio.wait([running], timeout=0.01))[0]
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    return found[0]


@scenario_for(advice.same_cluster_id_error, ())
async def test_identical_cluster_ids_are_rejected(operator, pair):
    await operator.fail_and_resolve(pair[0], pair[0], "--once", saying="the same cluster id")


@scenario_for(advice.wrong_direction_error, (0,))
async def test_advice_for_the_wrong_direction_swaps_source_and_target(operator, pair):
    a, b = pair
    await a.write("/d/new", b"")
    await operator.fail_and_resolve(b, a, "--once", saying="swap --from and --to")
    await assert_is_standby(a, b, "/d/common", "/d/new")


@scenario_for(advice.both_are_standbys_error, (0, 1))
async def test_advice_for_mutual_standbys_promotes_one_of_them(operator, clusters, pair):
    a, b = pair
    saved = clusters.log_length(b)
    await promote(b)
    await catch_up((b, a), await fail_back(b, a))
    rolled_back = await clusters.rolled_back(b, saved)
    await operator.fail_and_resolve(rolled_back, a, "--once", "/d", saying="each cluster is the standby of the other")
    await assert_is_standby(a, rolled_back, "/d/common")


@scenario_for(advice.switchover_unfinished_error, (0,))
async def test_advice_completes_an_interrupted_switchover(operator, pair, caplog):
    a, b = pair
    await (await Standby.load(a)).commit(Marker(source="b", paths=["/d"], turn=2, is_returning=True))
    await operator.run_suggested_commands(await replicate_until_logged(caplog, "is not promoted yet", b, a))
    await catch_up((b, a), ["/d"])
    await assert_is_standby(b, a, "/d/common")


@scenario_for(advice.target_not_empty_error, (0,))
async def test_advice_reseeds_a_target_that_is_not_empty(operator, clusters):
    a, b = await clusters.new("a", "/new"), await clusters.new("b", "/own")
    await operator.fail_and_resolve(a, b, "--once", saying="/own, which replication would destroy")
    await assert_is_standby(a, b, "/new")


@pytest.mark.sample(1)
@scenario_for(advice.target_not_empty_error, (0,), (1,))
async def test_advice_fails_back_or_reseeds_a_target_that_was_the_source(operator, pair):
    a, b = pair
    await promote(b)
    await a.write("/d/late", b"")
    await operator.fail_and_resolve(b, a, "--once", "/d", saying="fail back, which merges")
    await assert_is_standby(b, a, "/d/common", *["/d/late"] * (operator.remedy == (0,)))


@pytest.mark.sample(1)
@scenario_for(advice.source_mismatch_error, (0, 1), (2,))
async def test_advice_for_a_different_source_fails_back_or_reseeds(operator, clusters, pair):
    a, b = pair
    restored = await clusters.restored(a, "c")
    await a.write("/d/late", b"")
    await catch_up(pair, ["/d"])
    await operator.fail_and_resolve(restored, b, "--once", "/d", saying="replicates from the cluster a, not from c")
    if operator.remedy == (2,):
        await assert_is_standby(restored, b, "/d/common")
    else:
        await assert_is_standby(b, restored, "/d/common", "/d/late")


@pytest.mark.sample(1)
@scenario_for(advice.paths_mismatch_error, (0,), (1,))
async def test_advice_for_different_paths_keeps_or_changes_them(operator, pair):
    a, b = pair
    await a.write("/it's new/f", b"", parents=True)
    await operator.fail_and_resolve(a, b, "--once", "/d", "/it's new", saying="replicates /d, not")
    await assert_is_standby(a, b, "/d/common", *["/it's new/f"] * (operator.remedy == (1,)))


@pytest.mark.sample(1)
@pytest.mark.parametrize(("verb", "words"), [("run", ("--once", "/d")), ("status", ())])
@scenario_for(advice.source_lost_changes_error, (0, 1), (2,))
async def test_advice_keeps_or_discards_changes_that_the_source_lost(operator, clusters, pair, verb, words):
    original, b = pair
    saved = clusters.log_length(original)
    await original.write("/d/lost", b"")
    await catch_up(pair, ["/d"])
    a = await clusters.rolled_back(original, saved)
    await a.write("/d/new", b"")
    await operator.fail_and_resolve(a, b, *words, saying="has lost changes", verb=verb)
    if operator.remedy == (2,):
        await assert_is_standby(a, b, "/d/common", "/d/new")
    else:
        await assert_is_standby(b, a, "/d/common", "/d/lost", "/d/new")


@pytest.mark.sample(1)
@scenario_for(advice.target_promoted_error, (0,), (1,))
async def test_advice_for_a_promoted_target_fails_back_or_reseeds(operator, pair):
    a, b = pair
    await promote(b)
    await a.write("/d/at a", b"")
    await b.write("/d/at b", b"")
    await operator.fail_and_resolve(a, b, "--once", "/d", saying="was promoted")
    if operator.remedy == (1,):
        await assert_is_standby(a, b, "/d/common", "/d/at a")
    else:
        await assert_is_standby(b, a, "/d/common", "/d/at a", "/d/at b")


@scenario_for(advice.failback_unfinished_error, (0,))
async def test_advice_completes_an_unfinished_failback(operator, pair):
    a, b = pair
    await promote(b)
    await fail_back(b, a)
    await operator.fail_and_resolve(b, a, "--change-paths", "--once", "/e", saying="finish the failback")
    await assert_is_standby(b, a, "/d/common")


@scenario_for(advice.source_not_promoted_error, (0,))
async def test_advice_promotes_the_standby_before_a_failback(operator, pair):
    a, b = pair
    await operator.fail_and_resolve(b, a, "--once", saying="is not promoted", verb="failback")
    await catch_up((b, a), await fail_back(b, a))


@pytest.mark.sample(1)
@pytest.mark.parametrize("is_promoted", [False, True])
@scenario_for(advice.never_a_standby_error, (0,))
async def test_advice_resolves_a_failback_from_a_cluster_that_was_never_a_standby(operator, pair, is_promoted):
    a, b = pair
    if is_promoted:
        await promote(b)
    await operator.fail_and_resolve(a, b, "--once", saying="a was not a standby of b", verb="failback")
    await assert_is_standby(*((b, a) if is_promoted else (a, b)), "/d/common")


@scenario_for(advice.not_the_former_source_error, (0,))
async def test_advice_forces_a_failback_to_an_unrelated_cluster(operator, clusters, pair):
    b, other = pair[1], await clusters.new("c", "/d/other")
    await promote(b)
    await operator.fail_and_resolve(b, other, "--once", saying="neither that cluster", verb="failback")
    await assert_is_standby(b, other, "/d/common", "/d/other")


@scenario_for(advice.standby_of_other_source_error, (0,))
async def test_advice_promotes_the_standby_of_a_third_cluster_before_a_failback(operator, clusters, pair):
    (a, b), c = pair, await clusters.new("c")
    await catch_up((a, c), ["/d"])
    await promote(b)
    await operator.fail_and_resolve(b, c, "--once", saying="c is a standby of a", verb="failback")
    await catch_up((b, c), await fail_back(b, c))
    await assert_is_standby(b, c, "/d/common")


@scenario_for(advice.target_promoted_later_error, (0,))
async def test_advice_swaps_the_clusters_if_the_target_was_promoted_later(operator, pair):
    a, b = pair
    await promote(b)
    await catch_up((b, a), await fail_back(b, a))
    await promote(a)
    await operator.fail_and_resolve(b, a, "--once", saying="a was promoted after b", verb="failback")
    await assert_is_standby(a, b, "/d/common")


async def free_space_after_deletion(clusters, site, path: str) -> None:
    """The fake disk does not count bytes, so free its space once the file is deleted."""
    while await site.exists(path):  # noqa: ASYNC110
        await asyncio.sleep(0.01)
    clusters.set_full(site, False)


async def free_space_after_snapshot_deletion(clusters, site) -> None:
    """Likewise, once a snapshot has been created and deleted again."""
    for is_awaited in (True, False):
        while bool(await site.snapshots.list()) != is_awaited:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
    clusters.set_full(site, False)


@scenario_for(advice.target_full_error, (0, 1))
async def test_advice_frees_space_on_a_full_target(operator, clusters, pair, caplog):
    a, b = pair
    await a.write("/d/new", b"new")
    await a.remove("/d/common")
    clusters.set_full(b)
    message = await replicate_until_logged(caplog, "the target is full", a, b)
    async with asyncio.timeout(120), asyncio.TaskGroup() as tasks:
        tasks.create_task(free_space_after_deletion(clusters, b, "/d/common"))
        await operator.run_suggested_commands(message)
    await assert_is_standby(a, b, "/d/new")


@scenario_for(advice.too_full_to_promote_error, (0, 1, 2))
async def test_advice_frees_space_for_a_promotion(operator, clusters, caplog):
    a, b = await clusters.new("a"), await clusters.new("b")
    await a.write("/d/large", bytes(range(256)) * 2000, parents=True)
    await catch_up((a, b), ["/d"])
    await interrupt_large_change(a, b, "/d")
    clusters.set_full(b)

    def use_up_reserve_during_undo(record):  # otherwise the reserve is enough for it
        if "rolling back" in record.msg and "rolling back" not in caplog.text:
            clusters.use_up_reserve(b)
        return True

    with caplog.filtering(use_up_reserve_during_undo):
        async with asyncio.timeout(120), asyncio.TaskGroup() as tasks:
            tasks.create_task(free_space_after_snapshot_deletion(clusters, b))
            await operator.fail_and_resolve(None, b, saying="too full", verb="promote")
    assert (await read_files(b)).keys() == {"/d/large"}
    assert not (await read_status(b)).is_read_only


@scenario_for(advice.files_skipped_error, (0, 1))
async def test_advice_promotes_a_standby_despite_skipped_files(operator, clusters):
    a, b = await clusters.new("a", "/f"), await clusters.new("b")
    await write_long_path(a)
    await catch_up((a, b))
    await operator.fail_and_resolve(a, b, saying="replication skipped", verb="promote")
    await b.write("/f", b"writable")


@pytest.fixture
def provider(monkeypatch):
    with running_provider() as provider:
        monkeypatch.setenv("AWS_ENDPOINT_URL", provider.url)
        for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_DEFAULT_REGION"):
            monkeypatch.setenv(name, "test")
        yield provider


async def fill_bucket(operator, source, *words: str, verb: str = "run") -> None:
    code, message = await operator.run("replicate", verb, "--from", source.options.endpoints[0], "--to", BUCKET, *words)
    assert code == 0, message


@scenario_for(advice.bucket_not_empty_error, (0,))
async def test_advice_uses_another_prefix_if_the_bucket_is_not_empty(operator, clusters, provider):
    a = await clusters.new("a", "/f")
    with provider.connect() as bucket:
        await bucket.call("put_object", Key="own", Body=b"only copy")
    await operator.fail_and_resolve(a, BUCKET, "--reseed", "--once", saying="own, which replication would destroy")
    assert {"/own", "/copy/f"} <= provider.files.keys()


@scenario_for(advice.bucket_inside_source_error, ())
async def test_bucket_stored_inside_the_source_is_rejected(operator, clusters, provider):
    await operator.fail_and_resolve(
        await clusters.new("a", f"/copy/{MARKER}"), BUCKET, "--once", saying="is stored inside"
    )


@pytest.mark.sample(1)
@pytest.mark.parametrize("is_old_marker", [False, True])
@scenario_for(advice.source_mismatch_error, (0,))
async def test_advice_reseeds_a_bucket_from_a_different_source(operator, clusters, provider, is_old_marker):
    staging, production = await clusters.new("a", "/f", "/staging"), await clusters.new("a", "/f", "/invoice")
    await fill_bucket(operator, production, "--once")
    if is_old_marker:
        record = json.loads(provider.objects[MARKER].data)
        del record["marker"]["source_identity"], record["marker"]["timeline"]
        with provider.connect() as bucket:
            await bucket.call("put_object", Key=MARKER, Body=json.dumps(record).encode())
    await operator.fail_and_resolve(
        staging, BUCKET, "--compare", "--once", saying="a different cluster with the same name"
    )
    assert provider.files.keys() == {"/f", "/staging"}


@pytest.mark.deep
@scenario_for(advice.paths_mismatch_error, (0,), (1,))
async def test_advice_keeps_or_changes_the_paths_of_a_bucket(operator, clusters, provider):
    a = await clusters.new("a", "/d/f", "/e/f")
    await fill_bucket(operator, a, "--once", "/d")
    await operator.fail_and_resolve(a, BUCKET, "--once", "/e", saying="replicates /d, not /e")
    assert provider.files.keys() == {"/d/f", *["/e/f"] * (operator.remedy == (1,))}


@pytest.mark.deep
@scenario_for(advice.source_lost_changes_error, (0,))
async def test_advice_discards_changes_in_a_bucket_that_the_source_lost(operator, clusters, provider):
    original = await clusters.new("a", "/kept")
    saved = clusters.log_length(original)
    await original.write("/lost", b"")
    await fill_bucket(operator, original, "--once")
    a = await clusters.rolled_back(original, saved)
    await a.write("/new", b"")
    await operator.fail_and_resolve(a, BUCKET, "--once", saying="has lost changes")
    assert provider.files.keys() == {"/kept", "/new"}


@pytest.mark.deep
@scenario_for(advice.target_promoted_error, (0,))
async def test_advice_reseeds_a_promoted_bucket(operator, clusters, provider):
    a = await clusters.new("a", "/old")
    await fill_bucket(operator, a, "--once")
    await fill_bucket(operator, a, verb="stop")
    assert (await read_status(a)).lags == []
    await a.rename("/old", "/new")
    await operator.fail_and_resolve(a, BUCKET, "--once", saying="was promoted")
    assert provider.files.keys() == {"/new"}


def test_every_advice_has_a_scenario():
    functions = {one for name, one in inspect.getmembers(advice, inspect.isfunction) if not name.startswith("_")}
    assert {one for one in functions if one.__module__ == advice.__name__} == SCENARIOS.keys()
    for file in Path(advice.__file__).parent.rglob("*.py"):
        # These merge or restore files. They enroll no site, so their remedies are not commands of replication.
        if file.name == "withheld_restore.py" or file.parent.name == "failback":
            continue
        needs_advice = re.search(r'raise Conflict\((?!".*: repeat this command"\))', file.read_text())
        assert not needs_advice, f"{file.name} rejects a request without going through advice"
