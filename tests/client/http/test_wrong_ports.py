"""A client whose endpoint is not the raftfs API says so, and one that has reason to wait keeps retrying."""

import asyncio
from collections.abc import Iterator

import pytest

from raftfs import AsyncClient, Client, LocalCluster, errors
from raftfs.client.http import responses
from raftfs.client.http.routing import first_contact
from raftfs.client.http.routing.first_contact import CLIENT_FIRST_CONTACT_S_MAX
from raftfs.client.options import DefaultDeadline
from raftfs.testing.ports import free_ports

_JWT = "e30.e30.c2lnbmF0dXJl"  # no server ever sees it


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1, s3=True) as cluster:
        yield cluster


def test_s3_port(cluster: LocalCluster) -> None:
    with Client(cluster.url_of("s3")) as client:
        for call in (client.read, client.exists, client.mkdir):
            with pytest.raises(errors.ConfigError, match=f"^{cluster.url_of('s3')} is an S3 gateway"):
                call("/a")


def test_webdav_port() -> None:
    assert "is a WebDAV gateway" in responses.parse_error(404, {"DAV": "1, 2, 3"}, b"", "http://host:7480").detail


async def test_only_a_call_without_a_timeout_or_an_earlier_response_gives_up(cluster: LocalCluster) -> None:
    unused, restarting = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    peer = f"http://{cluster.peer('n1')}"
    first_contact._responded.difference_update((unused, peer))  # earlier tests may have used these ports
    first_contact.record_response(restarting)
    longer_s = CLIENT_FIRST_CONTACT_S_MAX + 1.5

    async def fail(client: AsyncClient, timeout: float | None = None) -> str:
        async with client:
            with pytest.raises((errors.Unavailable, errors.DeadlineExceeded, errors.UnknownOutcome)) as caught:
                await client.mkdir("/a", timeout=timeout)
        return caught.value.detail

    to_nothing, with_jwt, to_peer_port, *patient = await asyncio.gather(
        fail(AsyncClient(unused)),
        fail(AsyncClient(unused, jwt=_JWT)),
        fail(AsyncClient(peer)),
        fail(AsyncClient(unused, deadline_s=longer_s)),
        fail(AsyncClient(unused), timeout=longer_s),
        fail(AsyncClient(unused, jwt=_JWT), timeout=longer_s),
        fail(AsyncClient(restarting, deadline_s=DefaultDeadline(longer_s))),
    )
    assert "set a timeout" in to_nothing
    assert with_jwt.count("set a timeout") == 1
    assert "not the peer port" in to_peer_port
    assert not any("set a timeout" in detail for detail in patient)
