"""Client certificates as identities: on frontends, leaders and followers, and against impersonation."""

import logging
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest

from raftfs import AsyncClient, errors
from raftfs.common.net.tls import client_context
from tests.system.security.nodes import TlsCluster, get, tls_cluster
from tests.system.security.token_requests import AUTH, ROOT
from tests.system.tls.invalid_certificates import issue_with_validity, valid_certificate


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[TlsCluster]:
    auth = AUTH.model_copy(update={"frontends": ["frontend"]})
    async with (
        tls_cluster(tmp_path, auth=auth) as cluster,
        AsyncClient(cluster.frontend, ca=cluster.ca / "ca.crt", token=ROOT) as root,
    ):
        await root.admin.tokens.allow_certificate("alice", ["writer:/alice"])
        await root.mkdir("/alice")
        yield cluster


def client(cluster: TlsCluster, url: str, name: str) -> AsyncClient:
    files = valid_certificate(cluster.ca, name)
    return AsyncClient(url, ca=files.ca, cert=files.cert, key=files.key)


async def test_certificate_identifies_the_caller_on_every_server(
    cluster: TlsCluster, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, logger="raftfs.audit")
    for server, url in cluster.urls.items():
        async with client(cluster, url, "alice") as alice:
            assert (await alice.auth.whoami()).name == "alice", server
            await alice.write(f"/alice/{server}", b"x")
            with pytest.raises(errors.Forbidden, match="alice has writer:/alice"):
                await alice.write("/x", b"x")
    lines = [record.getMessage() for record in caplog.records if "status=201" in record.getMessage()]
    assert [line.split()[0] for line in lines] == ['caller="alice"'] * 3


async def test_caller_cannot_impersonate_another_identity(cluster: TlsCluster) -> None:
    """Neither the forwarding headers nor a frontend's certificate are sufficient alone."""
    forged = {"Raftfs_Certificate": "alice", "Raftfs_Forwarded": "1"}
    for server, url in cluster.urls.items():
        for name in (None, "bob", "frontend"):
            context = cluster.context(name)
            assert (await get(url, context))[0] == 401, (server, name)
            assert (await get(url, context, Raftfs_Certificate="alice"))[0] == 401, (server, name)
        for name in (None, "bob"):
            assert (await get(url, cluster.context(name), **forged))[0] == 401, (server, name)
        # An authenticated caller cannot become an administrator either.
        whoami = await get(url, cluster.context("alice"), Raftfs_Certificate="n1")
        assert (whoami[0], whoami[1]["name"]) == (200, "alice")
    # The holder of a frontend's key can assert a client's certificate name, but not a member's.
    node = cluster.urls["leader"]
    assert (await get(node, cluster.context("frontend"), **forged))[1]["name"] == "alice"
    assert (await get(node, cluster.context("frontend"), **{**forged, "Raftfs_Certificate": "n1"}))[0] == 401


async def test_invalid_certificates_cannot_connect(cluster: TlsCluster, tmp_path: Path) -> None:
    expired = issue_with_validity(cluster.ca, tmp_path / "expired", "alice", start_days=-2, end_days=-1)
    early = issue_with_validity(cluster.ca, tmp_path / "early", "alice", start_days=1, end_days=2)
    trusted = cluster.ca / "ca.crt"
    contexts = {
        "another CA's": cluster.context("alice", tmp_path / "other"),
        "expired": client_context(trusted, expired.cert, expired.key),
        "not yet valid": client_context(trusted, early.cert, early.key),
    }
    for url in cluster.urls.values():
        for what, context in contexts.items():
            with pytest.raises(aiohttp.ClientError):
                print(what, await get(url, context))


async def test_member_certificate_has_all_permissions_until_the_member_is_removed(cluster: TlsCluster) -> None:
    """The holder of a member's key could do the same through the peer port."""
    leader = cluster.leader()
    victim, other = (name for name in cluster.nodes if name != leader)
    async with client(cluster, cluster.nodes[other].url, victim) as member:
        assert (await member.auth.whoami()).name == f"member {victim}"
        await member.admin.tokens.create("by-a-member", ["reader:/"])
        await member.admin.cluster.remove(victim)
        for call in (member.auth.whoami, lambda: member.mkdir("/x"), lambda: member.admin.tokens.revoke("alice")):
            with pytest.raises(errors.Unauthorized):
                await call()


async def test_certificate_is_revoked_like_a_token(cluster: TlsCluster) -> None:
    async with client(cluster, cluster.frontend, "alice") as alice, client(cluster, cluster.frontend, "n1") as none:
        await alice.write("/alice/f", b"x")
        with pytest.raises(errors.Unauthorized):  # a frontend cannot vouch for members
            await none.auth.whoami()
        async with AsyncClient(cluster.frontend, ca=cluster.ca / "ca.crt", token=ROOT) as root:
            await root.admin.tokens.revoke("alice")
        with pytest.raises(errors.Unauthorized):
            await alice.read("/alice/f")
