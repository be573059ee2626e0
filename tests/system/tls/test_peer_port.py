"""The peer port over real sockets accepts only a node whose certificate matches the member that it claims to be.

Control tests show that the same invalid handshakes succeed on ports without these checks.
"""

import asyncio
import ssl
import struct
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import msgspec
import pytest

from raftfs.common.net import certificates
from raftfs.common.net.frames import Connection
from raftfs.common.net.tls import Contexts, LoadedContexts, peer_credentials, server_context
from raftfs.config import PeerTLS
from raftfs.server.consensus import Configuration, MemberRecord, PeerTransport, Roster
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.transport.peer_port import PeerCallbacks, PeerHello
from tests.support.ports import free_address
from tests.system.tls.invalid_certificates import issue_with_validity, unverified_context, valid_certificate
from tests.system.tls.peer_handshake import build_hello, try_handshake


class NoNameCheckTransport(PeerTransport):
    """A planted fault: the certificate is not compared with the member's name."""

    def _check_hello(self, hello: PeerHello, connection: Connection) -> str | None:
        tls, self._tls = self._tls, None
        try:
            return super()._check_hello(hello, connection)
        finally:
            self._tls = tls


@asynccontextmanager
async def running_member(
    name: str, tls: Contexts | None, others: dict[str, str], kind: type[PeerTransport] = PeerTransport
) -> AsyncIterator[tuple[PeerTransport, str]]:
    address = others.pop(name, free_address())
    records = [MemberRecord(each, where, f"https://{where}") for each, where in {**others, name: address}.items()]
    roster = Roster(me=name, uuid="", configuration=Configuration(tuple(records)))
    transport = kind(roster=roster, cluster_id="c", listen=address, tls=tls)
    await transport.start()
    try:
        yield transport, address
    finally:
        await transport.stop()


def offline_peers() -> dict[str, str]:
    """Return the address of member n2, which is configured but not running."""
    return {"n2": free_address()}


Attack = Callable[[Path, Path], ssl.SSLContext | None]

ATTACKS: dict[str, tuple[Attack, str]] = {
    "plain TCP": (lambda ca, there: None, "closed"),
    "no certificate": (lambda ca, there: unverified_context(), "handshake: TLSV13_ALERT_CERTIFICATE_REQUIRED"),
    "another CA": (
        lambda ca, there: unverified_context(valid_certificate(there / "other", "n2")),
        "handshake: TLSV1_ALERT_UNKNOWN_CA",
    ),
    "expired": (
        lambda ca, there: unverified_context(issue_with_validity(ca, there, "n2", start_days=-2, end_days=-1)),
        "handshake: SSLV3_ALERT_CERTIFICATE_EXPIRED",
    ),
    "not yet valid": (
        lambda ca, there: unverified_context(issue_with_validity(ca, there, "n2", start_days=1, end_days=2)),
        "handshake: SSLV3_ALERT_BAD_CERTIFICATE",
    ),
    "another member's": (
        lambda ca, there: unverified_context(valid_certificate(ca, "n3")),
        "refused: the certificate is not issued for 'n2'",
    ),
    "a frontend's": (
        lambda ca, there: unverified_context(valid_certificate(ca, "frontend")),
        "refused: the certificate is not issued for 'n2'",
    ),
    "the name in other letters": (
        lambda ca, there: unverified_context(valid_certificate(ca, "N2")),
        "refused: the certificate is not issued for 'n2'",
    ),
    "TLS 1.2": (
        lambda ca, there: unverified_context(valid_certificate(ca, "n2"), version=ssl.TLSVersion.TLSv1_2),
        "handshake: TLSV1_ALERT_PROTOCOL_VERSION",
    ),
}


@pytest.mark.parametrize("name", ATTACKS)
async def test_peer_port_rejects_a_handshake_with_invalid_tls_credentials(tmp_path: Path, name: str) -> None:
    ca = tmp_path / "ca"
    files = valid_certificate(ca, "n1")
    attack, outcome = ATTACKS[name]
    context = attack(ca, tmp_path)
    async with running_member("n1", peer_credentials(files), offline_peers()) as (_, address):
        assert await asyncio.to_thread(try_handshake, address, build_hello("c", "n2", "n1"), context) == outcome
        honest = unverified_context(valid_certificate(ca, "n2"))
        assert await asyncio.to_thread(try_handshake, address, build_hello("c", "n2", "n1"), honest) == "welcome"
        assert (
            await asyncio.to_thread(
                try_handshake, address, build_hello("c", "n9", "n1"), unverified_context(valid_certificate(ca, "n9"))
            )
        ).startswith("refused: 'n9' is not a member")


@asynccontextmanager
async def recording_proxy(address: str, sent: bytearray) -> AsyncIterator[str]:
    """Run a TCP proxy to ``address`` that appends all client bytes to ``sent``, and yield its address."""

    async def pump(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, recorded: bytearray) -> None:
        while piece := await reader.read(65536):
            recorded += piece
            writer.write(piece)
        writer.close()

    async def handle_connection(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        there, onward = await asyncio.open_connection(*address.split(":"))
        with suppress(ConnectionError):
            await asyncio.gather(pump(reader, onward, sent), pump(there, writer, bytearray()))

    own = free_address()
    async with await asyncio.start_server(handle_connection, *own.split(":")):
        yield own


@pytest.mark.parametrize("secure", [True, False])
async def test_replayed_handshake_is_rejected_with_tls(tmp_path: Path, *, secure: bool) -> None:
    """Without TLS the replay succeeds, which proves that the recording is valid."""
    senders = []

    class RecordingTransport(PeerTransport):
        def _check_hello(self, hello: PeerHello, connection: Connection) -> str | None:
            senders.append(hello.sender)
            return super()._check_hello(hello, connection)

    ca, sent = tmp_path / "ca", bytearray()
    tls, context = (
        (peer_credentials(valid_certificate(ca, "n1")), unverified_context(valid_certificate(ca, "n2")))
        if secure
        else (None, None)
    )
    async with running_member("n1", tls, offline_peers(), RecordingTransport) as (_, address):
        async with recording_proxy(address, sent) as wire:
            assert await asyncio.to_thread(try_handshake, wire, build_hello("c", "n2", "n1"), context) == "welcome"
        assert senders == ["n2"]
        reader, writer = await asyncio.open_connection(*address.split(":"))
        writer.write(sent)
        writer.write_eof()
        with suppress(ConnectionError):
            await reader.read()
        writer.close()
    assert senders == (["n2"] if secure else ["n2", "n2"])


async def test_port_without_a_name_check_accepts_the_certificates_of_others(tmp_path: Path) -> None:
    files = valid_certificate(tmp_path, "n1")
    async with running_member("n1", peer_credentials(files), offline_peers(), NoNameCheckTransport) as (_, address):
        for whose in ("n3", "frontend"):
            context = unverified_context(valid_certificate(tmp_path, whose))
            assert await asyncio.to_thread(try_handshake, address, build_hello("c", "n2", "n1"), context) == "welcome"


async def test_port_without_verification_accepts_missing_and_foreign_certificates(tmp_path: Path) -> None:
    files, other = valid_certificate(tmp_path / "ca", "n1"), valid_certificate(tmp_path / "other", "n2")
    unverified = LoadedContexts(server_context(files.cert, files.key), peer_credentials(files).client, None)
    async with running_member("n1", unverified, offline_peers(), NoNameCheckTransport) as (_, address):  # type: ignore[arg-type]
        for context in (unverified_context(), unverified_context(other)):
            assert await asyncio.to_thread(try_handshake, address, build_hello("c", "n2", "n1"), context) == "welcome"


@pytest.mark.parametrize(
    ("presented", "reason"),
    [
        ("mallory", "certificate failed verification: Hostname mismatch"),
        ("N2", "is not issued for 'n2'"),  # OpenSSL treats it as n2
        ("expired", "certificate failed verification: certificate has expired"),
        ("another CA", "certificate failed verification: unable to get local issuer certificate"),
    ],
)
async def test_member_does_not_send_its_handshake_to_an_impostor(tmp_path: Path, presented: str, reason: str) -> None:
    """The impostor listens at n2's address, and would accept any client."""
    ca = tmp_path / "ca"
    mine = valid_certificate(ca, "n1")
    impostor: PeerTLS = {
        "mallory": lambda: valid_certificate(ca, "mallory"),
        "N2": lambda: valid_certificate(ca, "N2"),
        "expired": lambda: issue_with_validity(ca, tmp_path, "n2", start_days=-2, end_days=-1),
        "another CA": lambda: valid_certificate(tmp_path / "other", "n2"),
    }[presented]()
    received: list[bytes] = []

    async def listen(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        received.append(await reader.read(100))
        writer.close()

    server = await asyncio.start_server(listen, "127.0.0.1", 0, ssl=server_context(impostor.cert, impostor.key))
    async with server:
        port = server.sockets[0].getsockname()[1]
        async with running_member("n1", peer_credentials(mine), {"n2": f"127.0.0.1:{port}"}) as (transport, _):
            async with asyncio.timeout(60):
                while transport.rejection_reason("n2") is None:  # noqa: ASYNC110 - the transport sets no event
                    await asyncio.sleep(0.01)
            assert reason in str(transport.rejection_reason("n2"))
            assert not transport.connected("n2")
    assert not any(received), "the greeting, which names the cluster, was told to an impostor"


async def test_member_reports_why_its_own_certificate_was_rejected(tmp_path: Path) -> None:
    """The rejected node must learn the reason, although in TLS 1.3 its side of the handshake has already finished."""
    ca = tmp_path / "ca"
    old = issue_with_validity(ca, tmp_path, "n1", start_days=-2, end_days=-1) if valid_certificate(ca, "n2") else None
    assert old is not None
    other = free_address()
    async with (
        running_member("n2", peer_credentials(valid_certificate(ca, "n2")), {"n2": other, "n1": free_address()}),
        running_member("n1", peer_credentials(old), {"n2": other}) as (transport, _),
    ):
        async with asyncio.timeout(60):
            while transport.rejection_reason("n2") is None:  # noqa: ASYNC110 - the transport sets no event
                await asyncio.sleep(0.01)
        assert "rejected our client certificate" in str(transport.rejection_reason("n2"))
        assert "certificate expired" in str(transport.rejection_reason("n2"))


async def test_removed_ca_is_rejected_but_established_connections_stay_open(tmp_path: Path) -> None:
    old, new = tmp_path / "old", tmp_path / "new"
    live = tmp_path / "live"
    live.mkdir()
    files = PeerTLS(cert=live / "n1.crt", key=live / "n1.key", ca=live / "ca.crt")

    def install(source: Path, *cas: Path) -> None:
        source_files = valid_certificate(source, "n1")
        files.cert.write_bytes(source_files.cert.read_bytes())
        files.key.write_bytes(source_files.key.read_bytes())
        files.ca.write_bytes(b"".join((ca / "ca.crt").read_bytes() for ca in cas))

    for folder in (old, new):
        certificates.make_ca(folder, subject=folder.name)
    install(old, old)
    credentials = peer_credentials(files)
    async with running_member("n1", credentials, offline_peers()) as (_, address):

        async def outcome(source: Path) -> str:
            context = unverified_context(valid_certificate(source, "n2"))
            return await asyncio.to_thread(try_handshake, address, build_hello("c", "n2", "n1"), context)

        reader, writer = await asyncio.open_connection(
            *address.split(":"), ssl=unverified_context(valid_certificate(old, "n2")), server_hostname="n1"
        )
        assert (await outcome(old), await outcome(new)) == ("welcome", "handshake: TLSV1_ALERT_UNKNOWN_CA")
        install(old, old, new)
        assert credentials.reload()
        assert (await outcome(old), await outcome(new)) == ("welcome", "welcome")
        install(new, new)
        assert credentials.reload()
        assert (await outcome(old), await outcome(new)) == ("handshake: TLSV1_ALERT_UNKNOWN_CA", "welcome")
        assert not reader.at_eof(), "a connection that stood was closed"
        writer.close()


async def test_established_connection_outlives_its_certificate_but_new_ones_fail(tmp_path: Path) -> None:
    """A certificate that expires overnight must not stop a working cluster."""
    ca = tmp_path / "ca"
    files = valid_certificate(ca, "n1")
    received: list[tuple[str, m.Message]] = []
    async with running_member("n1", peer_credentials(files), offline_peers()) as (transport, address):
        transport.on = PeerCallbacks(message=lambda peer, message: received.append((peer, message)))
        host, port = address.split(":")
        hello = msgspec.msgpack.encode(msgspec.structs.replace(build_hello("c", "n2", "n1"), channel="raft"))
        for valid_s in (2, 8, 32):  # a slow machine may need longer than the first value for its handshake
            expires_s = time.time() + valid_s
            expiring = unverified_context(
                issue_with_validity(ca, tmp_path, "n2", start_days=-1, end_days=valid_s / 86_400)
            )
            reader, writer = await asyncio.open_connection(host, port, ssl=expiring, server_hostname="n1")
            writer.write(struct.pack(">I", len(hello)) + hello)
            try:
                await reader.readexactly(4)
                break
            except OSError, asyncio.IncompleteReadError:
                writer.close()
        else:
            pytest.fail("no handshake in 32 s")
        await asyncio.sleep(max(0.0, expires_s + 1.5 - time.time()))  # validity is in whole seconds
        result = await asyncio.to_thread(try_handshake, address, build_hello("c", "n2", "n1"), expiring)
        assert result == "handshake: SSLV3_ALERT_CERTIFICATE_EXPIRED"
        probe = m.encode(m.Probe(1, 1))
        writer.write(struct.pack(">I", len(probe)) + probe)
        async with asyncio.timeout(60):
            while not received:  # noqa: ASYNC110 - the transport sets no event
                await asyncio.sleep(0.01)
        assert received == [("n2", m.Probe(1, 1))]
        writer.close()
