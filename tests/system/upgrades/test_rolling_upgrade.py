"""Two releases in one real cluster: a rolling upgrade under load, rollback before the format switch, rejection of the
old release after it, and a leader that switches too early."""

import http.client
import secrets
import shutil
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.errors import Unavailable, UnknownOutcome
from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command, raftfs_environment
from raftfs_cli.terminal import exit_codes
from tests.support.clusters import NO_ELECTIONS, run_cluster, wait_caught_up, wait_until
from tests.support.http_requests import send, sha256, status_of
from tests.support.next_release import EARLY_UPGRADE, NEXT_EDITS, NEXT_FORMAT, Release, build_release
from tests.support.seeds import next_seed
from tests.support.write_ledger import PAUSE_S, Outcome, WriteAttempt, WriteLedger, Writers, fetcher

LOG_LINES = 400


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Release:
    return build_release(tmp_path_factory.mktemp("release"), *NEXT_EDITS)


class LibraryClients:
    """Writers that use the client library, in addition to the raw HTTP writers. Each file has a unique name and is
    created with ``if_absent``, so a retry that the cluster mistook for a new request would be rejected."""

    def __init__(self, cluster: LocalCluster, ledger: WriteLedger, clients: int = 2) -> None:
        self._cluster, self._ledger = cluster, ledger
        self._stop = threading.Event()
        self._failed: list[BaseException] = []
        self._threads = [threading.Thread(target=self._run, args=(n,), daemon=True) for n in range(clients)]

    def _run(self, number: int) -> None:
        try:
            with self._cluster.client() as client:
                count = 0
                while not self._stop.is_set():
                    count += 1
                    outcome: Outcome
                    path, data = f"/library-{number}-{count}", secrets.token_bytes(500)
                    try:
                        client.write(path, data, if_absent=True)
                        outcome, detail = "acknowledged", "library"
                    except (Unavailable, UnknownOutcome) as error:
                        outcome, detail = "refused" if error.outcome == "not_applied" else "unknown", repr(error)
                    self._ledger.record(path, WriteAttempt(sha256(data), len(data), outcome, detail))
                    self._stop.wait(PAUSE_S)
        except BaseException as error:
            self._failed.append(error)

    def start(self) -> None:
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join(60)
        assert not self._failed, self._failed
        assert not any(thread.is_alive() for thread in self._threads)


@contextmanager
def traffic(cluster: LocalCluster, ledger: WriteLedger) -> Iterator[Callable[[], None]]:
    """Write continuously, and yield a function that waits for many more acknowledged writes."""

    def wait_for_more_writes() -> None:
        goal = ledger.acknowledged + 60
        wait_until("more acknowledged writes", lambda: ledger.acknowledged >= goal)

    library = LibraryClients(cluster, ledger)
    with Writers(ledger, cluster.url, seed=next_seed(), clients=3, large=False):
        library.start()
        try:
            wait_for_more_writes()
            yield wait_for_more_writes
        finally:
            library.stop()


def active_formats(cluster: LocalCluster) -> dict[str, int | None]:
    """Return the active format of each node; None for a node that does not respond."""
    found: dict[str, int | None] = {}
    for node, url in cluster.node_urls.items():
        try:
            found[node] = status_of(url)["format"]
        except OSError, http.client.HTTPException:
            found[node] = None
    return found


def newest_formats(url: str) -> dict[str, int | None]:
    """Return each member's newest supported format as this node knows it; None for a disconnected member."""
    members = status_of(url)["members"]
    return {member["id"]: member["formats"] and member["formats"]["max"] for member in members}


def on_all_nodes(cluster: LocalCluster, number: int) -> dict[str, int | None]:
    return dict.fromkeys(cluster.nodes, number)


def restart_with_release(cluster: LocalCluster, node: str, release: Release | None) -> None:
    """Stop a node gracefully, and start it with ``release``, or with this code if that is None."""
    cluster.stop(node)
    cluster.start(node, program=release and release.program)


def run_old_release(cluster: LocalCluster, node: str) -> subprocess.CompletedProcess[str]:
    """Run a node with this code until it exits."""
    command = [*raftfs_command(), "node", "run", "--config", str(cluster.dir / node / "raftfs.toml")]
    return subprocess.run(
        command,
        env=raftfs_environment(),
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
        stdin=subprocess.DEVNULL,
    )


def make_directory(cluster: LocalCluster, path: str) -> Any:
    return send(cluster.url, "PUT", f"/v1/dirs{path}")


def assert_no_lost_writes(cluster: LocalCluster, ledger: WriteLedger) -> None:
    wait_caught_up(cluster)
    print(ledger)
    for name, url in {"frontend": cluster.url, **cluster.node_urls}.items():
        complaints = ledger.check(fetcher(url))
        assert not complaints, f"through {name}: {complaints}"


@pytest.mark.deep
def test_rolling_upgrade_under_load_loses_no_writes(release: Release) -> None:
    ledger = WriteLedger()
    with run_cluster(**NO_ELECTIONS) as cluster:
        assert active_formats(cluster) == on_all_nodes(cluster, FORMAT_VERSION)
        leader = cluster.leader()
        first, second = (node for node in cluster.nodes if node != leader)
        with traffic(cluster, ledger) as more:
            restart_with_release(cluster, first, release)
            more()
            known = {first: NEXT_FORMAT, second: FORMAT_VERSION, leader: FORMAT_VERSION}
            wait_until("the leader to have heard of all", lambda: newest_formats(cluster.node_urls[leader]) == known)
            _check_new_leader_with_old_members(cluster, first, more)
            more()
            restart_with_release(cluster, first, None)  # rollback is still possible
            more()
            leader = cluster.leader()
            first, second = (node for node in cluster.nodes if node != leader)
            for node in (first, second):
                restart_with_release(cluster, node, release)
                more()
            assert active_formats(cluster) == on_all_nodes(cluster, FORMAT_VERSION), (
                "switched before the last one ran it"
            )
            cluster.stop(leader)
            more()
            # An upgraded node leads. The last node is down, and could return with either release.
            assert active_formats(cluster) == {**on_all_nodes(cluster, FORMAT_VERSION), leader: None}
            early = make_directory(cluster, "/early-labelled")
            assert (early.status, early.code, early.outcome) == (409, "upgrade_unfinished", "not_applied"), str(early)
            cluster.start(leader, program=release.program)
            wait_until("the switch", lambda: active_formats(cluster) == on_all_nodes(cluster, NEXT_FORMAT))
            more()
            for path in ("/late-labelled", "/late-stamped"):
                created = make_directory(cluster, path)
                assert created.status == 201, str(created)
            more()
        assert not ledger.visible_failures()
        assert_no_lost_writes(cluster, ledger)
        entries = [entry for entry in send(cluster.url, "GET", "/v1/dirs/").json["entries"] if "label" in entry["path"]]
        assert [(entry["path"], entry["metadata"]) for entry in entries] == [("/late-labelled", {"label": "new"})]
        _check_rollback_is_rejected(cluster, release)


def _check_new_leader_with_old_members(cluster: LocalCluster, new: str, more: Callable[[], None]) -> None:
    """The new leader writes only entries that the old members understand, and rejects all other commands."""
    _transfer_leadership(cluster, new)
    more()
    early = make_directory(cluster, "/early-labelled")
    assert (early.status, early.code, early.outcome) == (409, "upgrade_unfinished", "not_applied"), str(early)
    assert make_directory(cluster, "/plain").status == 201
    again = make_directory(cluster, "/plain")
    assert again.status in (200, 409), str(again)
    assert cluster.leader() == new


def _check_rollback_is_rejected(cluster: LocalCluster, release: Release) -> None:
    node = next(node for node in cluster.nodes if node != cluster.leader())
    cluster.stop(node)
    rejected = run_old_release(cluster, node)
    print(rejected.stderr[-600:])
    assert rejected.returncode == exit_codes.INCOMPATIBLE_FORMAT
    assert (
        f"has data format {NEXT_FORMAT}, but this release supports formats up to {FORMAT_VERSION}: install"
        in rejected.stderr
    )
    cluster.start(node, program=release.program)
    wait_caught_up(cluster)


@pytest.mark.deep
def test_new_cluster_of_mixed_releases_starts_with_the_older_format(release: Release) -> None:
    ledger = WriteLedger()
    with run_cluster(**NO_ELECTIONS) as cluster:
        for node in cluster.nodes:
            cluster.stop(node)
        for node in cluster.nodes:
            shutil.rmtree(cluster.data_dir(node))
        for node, program in zip(cluster.nodes, (release.program, None, release.program), strict=True):
            cluster.start(node, program=program, wait=False)
        cluster.wait_ready()
        with traffic(cluster, ledger):
            assert active_formats(cluster) == on_all_nodes(cluster, FORMAT_VERSION)
        assert_no_lost_writes(cluster, ledger)


@pytest.mark.deep
def test_premature_format_switch_stops_old_members_and_loses_no_writes(release: Release, tmp_path: Path) -> None:
    """Injected bug: the new release's leader does not wait for the members that run the old release."""
    hasty = build_release(tmp_path / "hasty", *NEXT_EDITS, EARLY_UPGRADE)
    ledger = WriteLedger()
    with run_cluster(**NO_ELECTIONS) as cluster:
        upgraded = next(node for node in cluster.nodes if node != cluster.leader())
        old = [node for node in cluster.nodes if node != upgraded]
        with traffic(cluster, ledger):
            restart_with_release(cluster, upgraded, hasty)
            _transfer_leadership(cluster, upgraded)
            # A node that has not yet learned that the switch is committed may be rejected before it stops.
            for node in old:
                wait_until(f"{node} to say why it stops", lambda node=node: _is_stopped_or_rejected(cluster, node))
        for node in old:
            if cluster.process(node) is None:
                assert f"is switching to data format {NEXT_FORMAT}, but this release supports" in _log(cluster, node)
            else:
                cluster.stop(node)
            # On every restart it stops again or is rejected; it never continues as if nothing had happened.
            cluster.start(node, wait=False)
        for node in old:
            wait_until(f"{node} to say why it does not go on", lambda node=node: _is_stopped_or_rejected(cluster, node))
        for node in old:
            if cluster.process(node) is not None:
                cluster.stop(node)
            cluster.start(node, program=release.program, wait=False)
        wait_until("all to follow", lambda: active_formats(cluster) == on_all_nodes(cluster, NEXT_FORMAT))
        assert_no_lost_writes(cluster, ledger)


def _transfer_leadership(cluster: LocalCluster, target: str) -> None:
    """Transfer leadership, retrying because a lagging member may not take over in time."""
    with cluster.client() as client:

        def try_transfer() -> bool:
            try:
                client.admin.cluster.transfer(target)
            except Unavailable, UnknownOutcome:
                return False
            return True

        wait_until(f"{target} to lead", try_transfer)


def _log(cluster: LocalCluster, node: str) -> str:
    return cluster.log_tail(node, LOG_LINES)


def _is_stopped_or_rejected(cluster: LocalCluster, node: str) -> bool:
    if cluster.process(node) is None:
        return True
    try:
        rejections = [member["refused"] or "" for member in status_of(cluster.node_urls[node])["members"]]
    except OSError, http.client.HTTPException:
        return False
    switched = f"the cluster has switched to data format {NEXT_FORMAT}, but the release on {node} supports"
    return any(switched in rejection for rejection in rejections)
