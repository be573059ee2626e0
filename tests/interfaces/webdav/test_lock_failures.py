"""Locks that cannot be read or released never count as absent."""

from collections.abc import Iterator
from contextlib import contextmanager

from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.client.caller_authenticator import CallerAuthenticator
from raftfs.client.options import Options
from raftfs.interfaces.webdav.server import WebdavConfig, WebdavServer
from tests.interfaces.webdav.conftest import DavClient, DavCluster
from tests.support.failing_proxy import failing_proxy


@contextmanager
def run_gateway(options: Options) -> Iterator[str]:
    server = WebdavServer(WebdavConfig("127.0.0.1:0"), CallerAuthenticator(options))
    thread = EventLoopThread()
    thread.run(server.__aenter__())
    try:
        yield server.url
    finally:
        thread.run(server.__aexit__(None, None, None))
        thread.stop()


def test_revoked_gateway_token_does_not_hide_the_lock_of_a_parent(
    cluster: DavCluster, drive: DavClient, folder: str
) -> None:
    fs = cluster.fs
    fs.mkdir(f"{folder}/team")
    own_token = fs.admin.tokens.create("revoked-gateway", ["reader:/"])
    team_token = fs.admin.tokens.create("below-the-lock", [f"writer:{folder}/team"])
    lock = drive.lock(folder)
    with run_gateway(Options(fs.options.endpoints, token=own_token)) as url:
        team = DavClient(url, team_token)
        assert team("PUT", f"{folder}/team/a", "data").status == 423
        fs.admin.tokens.revoke("revoked-gateway")
        response = team("PUT", f"{folder}/team/a", "data")
        assert response.status == 503
        assert b"check its token" in response.body
        assert not fs.exists(f"{folder}/team/a")
        assert DavClient(url, "wrong")("PUT", f"{folder}/team/a", "data").status == 401
        sees_all_locks = DavClient(url, cluster.token)
        assert sees_all_locks("PUT", f"{folder}/team/a", "data").status == 423
        assert sees_all_locks("UNLOCK", folder, Lock_Token=f"<{lock}>").status == 204


def test_failed_unlock_is_reported(cluster: DavCluster, drive: DavClient, folder: str) -> None:
    lock = f"<{drive.lock(folder)}>"
    with (
        failing_proxy(cluster.fs.options.endpoints[0], "(POST|DELETE) /v1/leases.*") as proxy,
        run_gateway(Options((proxy,))) as url,
    ):
        assert DavClient(url, cluster.token)("UNLOCK", folder, Lock_Token=lock).status == 507
    assert drive("PUT", f"{folder}/a", "data").status == 423
    assert drive("UNLOCK", folder, Lock_Token=lock).status == 204
