"""``raftfs doctor`` writes and reads back large data without leaving a trace, and names the servers that fail."""

import json
import ssl
import sys
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from http.client import HTTPSConnection
from typing import Any
from urllib.parse import urlsplit

import pytest

from raftfs import AsyncClient, limits
from raftfs.client.doctor import diagnose
from raftfs.client.transfer_check import check_transfers
from raftfs.testing import LocalCluster
from tests.cli.commands.admin.doctor_reports import findings_about
from tests.support.clusters import NO_ELECTIONS, run_cluster, run_raftfs, wait_until
from tests.support.host_resources import MIB, count_open_uploads

pytestmark = pytest.mark.cluster

WITHOUT_LARGE_RESPONSES = """
import socket
socket.IPPROTO_TCP = type("Level", (), {"__index__": lambda self: fail_in_response()})()
def fail_in_response():
    import sys
    if sys._getframe(2).f_code.co_name == "limit_unsent_bytes":
        raise AttributeError("this Python lacks a socket option")
    return 6
"""
WITHOUT_SQLITE_SYMBOLS = """
import _sqlite3, sqlite3, sys
_sqlite3.__file__ = "/nonexistent"
sys.implementation.name = "otherpython"
"""


@pytest.fixture
def cluster() -> Iterator[LocalCluster]:
    with run_cluster(auth=True, tls=True, **NO_ELECTIONS) as cluster:
        yield cluster


def doctor(cluster: LocalCluster, token: str | None = None) -> dict[str, Any]:
    done = run_raftfs(cluster, "doctor", "--json", token=token)
    report: dict[str, Any] = json.loads(done.stdout)
    assert (done.returncode == 0) == report["ok"]
    return report


def restart(cluster: LocalCluster, name: str, setup: str) -> None:
    """Run a server on a Python that ``setup`` has made unusual."""
    code = f"{setup}\nimport runpy\nrunpy.run_module('raftfs_cli', run_name='__main__', alter_sys=True)"
    cluster.stop(name)
    cluster.start(name, program=[sys.executable, "-P", "-c", code])


def test_check_changes_nothing_even_under_object_lock_and_a_full_quota(cluster: LocalCluster) -> None:
    with cluster.client() as fs:
        fs.mkdir("/team")
        fs.admin.retention.enable("/team", mode="compliance", days=1)
        fs.write("/team/f", bytes(limits.DOCTOR_TRANSFER_BYTES))
        fs.admin.quotas.set("/team", bytes_max=limits.DOCTOR_TRANSFER_BYTES)
        limited = fs.admin.tokens.create("limited", ["reader:/a", "writer:/team"])
        revision = fs.revision()
        reports = [doctor(cluster), doctor(cluster, limited)]
        assert fs.revision() == revision
    for report in reports:
        assert report["transfers"] == {"served_by": [cluster.url, "n1", "n2", "n3"], "not_checked": []}
        assert all(member["node"]["verifies_pages"] for member in report["members"])
    assert count_open_uploads(cluster.data_dir(cluster.leader())) == 0
    assert [len(report["usage"]) for report in reports] == [3, 0]


def test_quota_below_the_size_of_the_check_is_no_fault(cluster: LocalCluster) -> None:
    with cluster.client() as fs:
        fs.mkdir("/team")
        fs.admin.quotas.set("/team", bytes_max=1000)
        token = fs.admin.tokens.create("limited", ["writer:/team"])
    report = doctor(cluster, token)
    (reason,) = report["transfers"]["not_checked"]
    assert reason.startswith("the quota of /team is 1000 bytes")
    assert not findings_about(report, "upload")


async def test_lack_of_space_for_the_check_is_a_problem_even_without_a_full_disk(cluster: LocalCluster) -> None:
    """A small disk can have 15% free, and still too little for the check."""
    with cluster.client() as blocking:
        options = blocking.options
    async with AsyncClient._from_options(options) as fs:
        found = await diagnose(fs)
        probe = found.probes[0]
        report = probe.report.model_copy(update={"free_bytes": probe.report.reserve_bytes + MIB})
        probe = replace(probe, status=probe.status.model_copy(update={"node": report}))
        check = await check_transfers(fs, replace(found, probes=(probe,), findings=()), AsyncClient)
    assert [(problem.about, problem.where) for problem in check.problems] == [("unchecked", probe.id)]
    assert check.served_by == []


def test_reader_is_told_that_nothing_was_written(cluster: LocalCluster) -> None:
    with cluster.client() as fs:
        token = fs.admin.tokens.create("reader", ["reader:/"])
    shown = run_raftfs(cluster, "doctor", token=token).stdout
    assert "writing and reading back was not checked: these credentials may not" in shown


def test_upload_is_readable_only_by_a_client_that_could_commit_and_read_it(cluster: LocalCluster) -> None:
    name = "n" * 32
    with cluster.client() as fs:
        grants = ["writer:/team", "reader:/", "put:/", "writer:/other"]
        tokens = [fs.admin.tokens.create(f"client-{number}", [grant]) for number, grant in enumerate(grants)]

    def request(method: str, target: str, token: str, body: bytes | None = None) -> tuple[int, bytes]:
        with closing(HTTPSConnection(urlsplit(cluster.url).netloc, context=context)) as connection:
            connection.request(method, target, body, {"Authorization": f"Bearer {token}"})
            response = connection.getresponse()
            return response.status, response.read()

    context = ssl.create_default_context(cafile=cluster.ca)
    assert request("PUT", f"/v1/uploads?path=/team/f&upload={name}", tokens[0], b"secret")[0] == 204
    assert request("GET", f"/v1/uploads/{name}?path=/team/f", tokens[0]) == (200, b"secret")
    assert [request("GET", f"/v1/uploads/{name}?path=/team/f", token)[0] for token in tokens[1:]] == [403, 403, 403]
    assert request("GET", f"/v1/uploads/{name}?path=/other/f", tokens[3])[0] == 404
    abort = ("uploads", "abort", "--idle", "1s")
    assert run_raftfs(cluster, *abort, token=tokens[3]).returncode != 0
    wait_until("the upload to be idle", lambda: "aborted 1 upload" in run_raftfs(cluster, *abort).stdout)


def test_servers_on_an_unusual_python_are_named(cluster: LocalCluster) -> None:
    broken, unverified = (name for name in cluster.nodes if name != cluster.leader())
    restart(cluster, broken, WITHOUT_LARGE_RESPONSES)
    restart(cluster, unverified, WITHOUT_SQLITE_SYMBOLS)
    report = doctor(cluster)
    assert {one["where"] for one in findings_about(report, "download")} - {cluster.url} == {broken}
    assert [one["where"] for one in findings_about(report, "page_verification")] == [unverified]
    assert not report["ok"]
    assert count_open_uploads(cluster.data_dir(cluster.leader())) == 0
