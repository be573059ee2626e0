"""Forwarded requests go only to trusted nodes, with a client certificate, and never in plain text."""

import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from multidict import CIMultiDict

from raftfs.common.net.tls import Credentials, dialing_credentials
from raftfs.common.outgoing.sessions import ATTEMPT_ERRORS, CONNECT_ERRORS
from raftfs.config import NodesTLS, PeerTLS
from raftfs.server.frontend import NodeDirectory
from raftfs.server.frontend.upstream import RequestHead, Upstream
from tests.system.tls.invalid_certificates import issue_with_validity, valid_certificate
from tests.system.tls.server import running_server, server_credentials

TARGET = "/v1/dirs/"


@asynccontextmanager
async def open_upstream(ca: Path, files: PeerTLS | None = None) -> AsyncIterator[tuple[Upstream, Credentials]]:
    client_files = {} if files is None else {"cert": files.cert, "key": files.key}
    credentials = dialing_credentials(NodesTLS(ca=ca, **client_files))
    upstream = Upstream(credentials)
    try:
        yield upstream, credentials
    finally:
        await upstream.close()


async def test_forwarder_presents_its_certificate_to_a_node_that_requires_one(tmp_path: Path) -> None:
    ca = tmp_path / "ca"
    mine = valid_certificate(ca, "frontend")
    async with (
        running_server(server_credentials(ca, require_client_cert=True)) as url,
        open_upstream(mine.ca, mine) as (upstream, _),
    ):
        assert await upstream.get_small_body(url, TARGET, timeout_s=60)


async def test_certificate_failure_on_a_write_is_a_connect_error(tmp_path: Path) -> None:
    """A connect error guarantees that the node read nothing, so the write may be retried on another node."""
    ca = tmp_path / "ca"
    mine, other = valid_certificate(ca, "frontend"), valid_certificate(tmp_path / "other", "frontend")
    expired = issue_with_validity(ca, tmp_path, "frontend", start_days=-2, end_days=-1)
    async with running_server(server_credentials(ca, require_client_cert=True)) as url:
        for trusted, files in ((mine.ca, None), (mine.ca, other), (mine.ca, expired), (other.ca, mine)):
            async with open_upstream(trusted, files) as (upstream, _):
                with pytest.raises(CONNECT_ERRORS):
                    await upstream.send(RequestHead(url, "PUT", "/v1/files/a", CIMultiDict()), b"x")


async def test_pooled_connection_is_not_reused_after_its_ca_is_removed(tmp_path: Path) -> None:
    old, new, live = (
        valid_certificate(tmp_path / "old", "x").ca,
        valid_certificate(tmp_path / "new", "x").ca,
        tmp_path / "ca.crt",
    )
    shutil.copyfile(old, live)
    async with (
        running_server(server_credentials(tmp_path / "old")) as url,
        open_upstream(live) as (upstream, credentials),
    ):
        assert await upstream.get_small_body(url, TARGET, timeout_s=60)
        shutil.copyfile(new, live)
        assert await upstream.get_small_body(url, TARGET, timeout_s=60)
        assert credentials.reload()
        with pytest.raises(ATTEMPT_ERRORS, match="CERTIFICATE_VERIFY_FAILED"):
            await upstream.get_small_body(url, TARGET, timeout_s=60)


async def test_secure_node_directory_ignores_plain_text_urls() -> None:
    clear, tls, here = "http://10.0.0.2:7401", "https://10.0.0.3:7401", "http://127.0.0.1:7401"
    upstream = Upstream()
    for secure, expected in ((True, [here, tls]), (False, [here, clear, tls])):
        directory = NodeDirectory(upstream, [here], secure=secure, local=lambda: clear)
        for url in (clear, tls):
            directory.note_leader_hint(url)
        found = set[str]()
        while url := directory.pick_read_node(found) or "":
            found.add(url)
        assert found == set(expected)
        assert directory.known_leader() == (tls if secure else clear)
    await upstream.close()
