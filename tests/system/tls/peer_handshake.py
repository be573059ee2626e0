"""A test client that performs the peer port's handshake with any certificate and under any name."""

import socket
import ssl
import struct

import msgspec

from raftfs.server.consensus.transport.compatibility import local_versions
from raftfs.server.consensus.transport.peer_port import PeerHello, PeerWelcome

RESPONSE_S_MAX = 60.0


def try_handshake(address: str, hello: PeerHello, context: ssl.SSLContext | None) -> str:
    """Return ``welcome``, ``refused: ...``, ``closed`` or ``handshake: ...``. Without a context, use plain TCP."""
    host, port = address.rsplit(":", 1)
    try:
        with socket.create_connection((host, int(port)), timeout=RESPONSE_S_MAX) as plain:
            conn = plain if context is None else context.wrap_socket(plain, server_hostname=hello.receiver)
            with conn:
                body = msgspec.msgpack.encode(hello)
                conn.sendall(struct.pack(">I", len(body)) + body)
                return _read_handshake_result(conn)
    except ssl.SSLError as error:
        return f"handshake: {error.reason}"
    except ConnectionError:
        return "closed"


def _read_handshake_result(conn: socket.socket) -> str:
    data = b""
    while len(data) < 4 or len(data) < 4 + int.from_bytes(data[:4], "big"):
        piece = conn.recv(65536)
        if not piece:
            return "closed"
        data += piece
    refused = msgspec.msgpack.decode(data[4:], type=PeerWelcome).refused
    return "welcome" if refused is None else f"refused: {refused}"


def build_hello(cluster_id: str, sender: str, receiver: str, *, uuid: str = "") -> PeerHello:
    return PeerHello(cluster_id, sender, receiver, "bulk", local_versions(), uuid)
