"""The peer port over real sockets: members are accepted, and all other connections are closed without effect."""

import asyncio
import logging
import os
import struct
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import msgspec
import pytest
import trustme

from raftfs import errors
from raftfs.common.net.tls import Contexts, peer_credentials
from raftfs.config import PeerTLS
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.transport.compatibility import local_versions
from raftfs.server.consensus.transport.peer_port import (
    PEER_FRAME_BYTES_MAX,
    PEER_REFUSALS_NOTED_MAX,
    PeerCallbacks,
    PeerHello,
    PeerTransport,
    PeerWelcome,
)
from tests.server.consensus.harness.peers import retry_until_available
from tests.support.polling import until
from tests.support.ports import free_address, peer_transport


@asynccontextmanager
async def transport_pair(
    *,
    cluster_ids: tuple[str, str] = ("c", "c"),
    tls: Callable[[str], Contexts] | None = None,
) -> AsyncIterator[tuple[PeerTransport, PeerTransport]]:
    members = {"a": free_address(), "b": free_address()}
    transports = [
        peer_transport(me, members, cluster_id=cluster_id, tls=tls(me) if tls else None)
        for me, cluster_id in zip(members, cluster_ids, strict=True)
    ]
    for transport in transports:
        await transport.start()
    try:
        yield transports[0], transports[1]
    finally:
        for transport in transports:
            await transport.stop()


async def test_messages_arrive_in_order_and_connections_are_reported() -> None:
    async with transport_pair() as (a, b):
        heard: list[tuple[str, m.Message]] = []
        events: list[str] = []
        b.on = PeerCallbacks(message=lambda peer, message: heard.append((peer, message)))
        a.on = PeerCallbacks(connected=lambda p: events.append(f"+{p}"), disconnected=lambda p: events.append(f"-{p}"))
        await until(lambda: a.connected("b"))
        sent = [m.Probe(1, number) for number in range(200)]
        for message in sent:
            a.send("b", message)
        await until(lambda: len(heard) == 200)
        assert heard == [("a", message) for message in sent]
        await b.stop()
        await until(lambda: not a.connected("b"))
        assert events in (["+b", "-b"], ["-b"])


async def test_returning_member_is_dialed_as_soon_as_it_connects(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG, "raftfs.server.consensus")
    members = {"a": free_address(), "b": free_address()}
    a, b = peer_transport("a", members, redial_s=(3600.0, 3600.0)), peer_transport("b", members)
    await a.start()
    try:
        await until(lambda: caplog.text.count("cannot connect to member b") == 2)  # for both channels
        b.set_handler("echo", echo)
        await b.start()
        await until(lambda: a.connected("b"))
        assert await retry_until_available(lambda: a.request("b", "echo", b"x", timeout_s=20)) == b"x"
    finally:
        await a.stop()
        await b.stop()


async def echo(_peer: str, payload: bytes) -> bytes:
    return payload


async def test_concurrent_requests_carry_megabytes_in_both_directions() -> None:
    async with transport_pair() as (a, b):
        b.set_handler("echo", echo)
        await until(lambda: a.connected("b"))
        payloads = [os.urandom(1024 * 1024) for _ in range(30)]
        responses = await asyncio.gather(
            *(
                retry_until_available(lambda p=p: a.request("b", "echo", [p[:10], p[10:]], timeout_s=20))
                for p in payloads
            )  # type: ignore[misc]
        )
        assert responses == payloads


async def test_handler_error_reaches_the_requester_with_its_class() -> None:
    async def raise_storage_full(_peer: str, _payload: bytes) -> bytes:
        raise errors.StorageFull("no room on b")

    async def raise_unexpected(_peer: str, _payload: bytes) -> bytes:
        raise RuntimeError("secret detail")

    async with transport_pair() as (a, b):
        b.set_handler("refuse", raise_storage_full)
        b.set_handler("break", raise_unexpected)
        b.set_handler("echo", echo)
        await retry_until_available(lambda: a.request("b", "echo", b"", timeout_s=5))
        with pytest.raises(errors.StorageFull, match="no room on b"):
            await a.request("b", "refuse", b"", timeout_s=5)
        with pytest.raises(errors.RaftfsError, match="see that node's log"):
            await a.request("b", "break", b"", timeout_s=5)
        with pytest.raises(errors.InvalidRequest, match="does not support requests of kind"):
            await a.request("b", "no such kind", b"", timeout_s=5)


async def test_request_fails_on_timeout_and_when_the_connection_breaks() -> None:
    async def never_respond(_peer: str, _payload: bytes) -> bytes:
        await asyncio.Event().wait()
        return b""

    async with transport_pair() as (a, b):
        b.set_handler("never", never_respond)
        b.set_handler("echo", echo)
        await retry_until_available(lambda: a.request("b", "echo", b"", timeout_s=5))
        with pytest.raises(errors.Unavailable, match="did not respond"):
            await a.request("b", "never", b"", timeout_s=0.05)
        waiting = asyncio.create_task(a.request("b", "never", b"", timeout_s=60))
        await asyncio.sleep(0.05)
        await b.stop()
        with pytest.raises(errors.Unavailable):
            await waiting


async def raw_connection(transport: PeerTransport) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    return await asyncio.open_connection(*transport._listen)


def frame(body: bytes) -> bytes:
    return struct.pack(">I", len(body)) + body


LOCAL_VERSIONS = msgspec.to_builtins(local_versions())


def hello(**changes: object) -> bytes:
    values: dict[str, object] = {
        "cluster_id": "c",
        "sender": "b",
        "receiver": "a",
        "channel": "raft",
        "versions": LOCAL_VERSIONS,
    }
    return frame(msgspec.msgpack.encode({**values, **changes}))


@pytest.mark.parametrize(
    "garbage",
    [
        b"GET / HTTP/1.1\r\n\r\n",
        b"\x80\x04\x95" + b"A" * 500,
        struct.pack(">I", PEER_FRAME_BYTES_MAX * 100),
        frame(b"\x00" * 100),
        frame(b""),
        frame(msgspec.msgpack.encode({"sender": "b"})),
        os.urandom(4096),
    ],
)
async def test_garbage_closes_the_connection_without_a_response(garbage: bytes) -> None:
    async with transport_pair() as (a, _):
        heard: list[object] = []
        a.on = PeerCallbacks(message=lambda peer, message: heard.append(message))
        reader, writer = await raw_connection(a)
        writer.write(garbage)
        async with asyncio.timeout(20):
            with suppress(ConnectionResetError):
                assert await reader.read() == b""
        writer.close()
        assert heard == []


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"cluster_id": "other"}, "this is cluster 'c', not 'other'"),
        ({"sender": "stranger"}, "'stranger' is not a member"),
        ({"sender": "a"}, "'a' is not a member"),
        ({"receiver": "n7"}, "this is member 'a', not 'n7'"),
        ({"versions": {**LOCAL_VERSIONS, "protocol_min": 98, "protocol_max": 99}}, "b supports 98 to 99: upgrade a"),
        (
            {"versions": {**LOCAL_VERSIONS, "format_min": 97, "format_max": 98, "format": 98}},
            "install a release there that",
        ),
    ],
)
async def test_invalid_handshake_is_rejected_with_the_reason(changes: dict[str, object], reason: str) -> None:
    async with transport_pair() as (a, _):
        reader, writer = await raw_connection(a)
        writer.write(hello(**changes))
        async with asyncio.timeout(20):
            response = await reader.read()
        rejection = msgspec.msgpack.decode(response[4:], type=PeerWelcome).refused
        assert rejection is not None
        assert reason in rejection
        writer.close()


async def send_hello(transport: PeerTransport, **changes: object) -> None:
    reader, writer = await raw_connection(transport)
    writer.write(hello(**changes))
    async with asyncio.timeout(20):
        await reader.read()
    writer.close()


async def test_rejection_is_logged_once_per_name_and_reason(caplog: pytest.LogCaptureFixture) -> None:
    """A removed member dials forever and would flood the other members' logs."""
    transport = peer_transport("a", {"a": free_address(), "b": "127.0.0.1:1"})
    await transport.start()
    try:
        for _ in range(3):
            await send_hello(transport, sender="removed")
            await send_hello(transport, cluster_id="other")
        warnings = [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING]
        assert ["not a member" in line for line in warnings] == [True, False], warnings
        for number in range(PEER_REFUSALS_NOTED_MAX):
            await send_hello(transport, sender=f"removed-{number}")
        assert len(caplog.records) == 2 + PEER_REFUSALS_NOTED_MAX
        await send_hello(transport, sender="removed")
        assert len(caplog.records) == 3 + PEER_REFUSALS_NOTED_MAX, "what is remembered is bounded"
    finally:
        await transport.stop()


@pytest.mark.parametrize("body", [b"\x00garbage", msgspec.msgpack.encode(["Append", 1]), b"\xff" * 3000])
async def test_garbage_after_the_handshake_closes_the_connection(body: bytes) -> None:
    async with transport_pair() as (a, _):
        heard: list[object] = []
        a.on = PeerCallbacks(message=lambda peer, message: heard.append(message))
        reader, writer = await raw_connection(a)
        writer.write(hello() + frame(body))
        async with asyncio.timeout(20):
            with suppress(ConnectionResetError):
                await reader.read()
        writer.close()
        assert heard == []


async def test_rejected_member_reports_the_reason() -> None:
    async with transport_pair(cluster_ids=("c", "other")) as (a, _):
        await until(lambda: a.rejection_reason("b") is not None)
        assert "this is cluster 'other'" in (a.rejection_reason("b") or "")
        assert not a.connected("b")
        with pytest.raises(errors.Unavailable, match="not connected"):
            await a.request("b", "echo", b"", timeout_s=1)


@pytest.fixture
def authority() -> trustme.CA:
    return trustme.CA()


def contexts(authority: trustme.CA, directory: Path, name: str) -> Contexts:
    certificate = authority.issue_cert(name)
    paths = [directory / f"{name}.{kind}" for kind in ("cert", "key", "ca")]
    certificate.cert_chain_pems[0].write_to_path(paths[0])
    certificate.private_key_pem.write_to_path(paths[1])
    authority.cert_pem.write_to_path(paths[2])
    return peer_credentials(PeerTLS(cert=paths[0], key=paths[1], ca=paths[2]))


async def test_mutual_tls_connects_members(tmp_path: Path, authority: trustme.CA) -> None:
    async with transport_pair(tls=lambda me: contexts(authority, tmp_path, me)) as (a, b):
        b.set_handler("echo", echo)
        assert await retry_until_available(lambda: a.request("b", "echo", b"secret", timeout_s=5)) == b"secret"


async def test_certificate_for_another_name_is_rejected(tmp_path: Path, authority: trustme.CA) -> None:
    async with transport_pair(tls=lambda me: contexts(authority, tmp_path, "a" if me == "a" else "mallory")) as (a, b):
        await until(lambda: b.rejection_reason("a") is not None)
        assert "is not issued for 'b'" in (b.rejection_reason("a") or "")
        assert not a.connected("b"), "a checks b's name, too"


async def test_client_without_a_certificate_gets_no_handshake_response(tmp_path: Path, authority: trustme.CA) -> None:
    async with transport_pair(tls=lambda me: contexts(authority, tmp_path, me)) as (a, _):
        reader, writer = await raw_connection(a)
        writer.write(hello())
        async with asyncio.timeout(20):
            try:
                response = await reader.read()
            except ConnectionResetError:
                response = b""
        assert b"refused" not in response
        writer.close()


def test_hello_is_decoded_from_a_messagepack_map() -> None:
    assert msgspec.msgpack.decode(hello()[4:], type=PeerHello).sender == "b"
