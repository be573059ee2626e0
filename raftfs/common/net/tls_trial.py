"""Tries a certificate in a TLS handshake in memory, so that a server notices a bad one before its peers do."""

import ssl
from contextlib import suppress
from pathlib import Path
from typing import Final, Literal, NamedTuple

_FLIGHTS: Final = 4  # of each side; a handshake has at most three


class Use(NamedTuple):
    """A role in which a server presents its certificate to others, who trust ``ca``; None means the system's CAs. With
    the certificate's own file as ``ca``, only its dates and usages are tried. ``name``: the host that they expect.
    ``further_cas``: others that they may trust instead."""

    role: Literal["server", "client"]
    ca: Path | None
    name: str | None = None
    further_cas: tuple[Path, ...] = ()


def find_handshake_failure(cert: Path, key: Path, use: Use) -> str | None:
    """Return why the other side would reject the certificate, if it would. Raises OSError for unreadable files."""
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.hostname_checks_common_name = False
    client.check_hostname = use.name is not None
    for context in (server, client):
        context.load_cert_chain(cert, key, password="")
    verifier = client
    if use.role == "client":
        client.verify_mode = ssl.CERT_NONE
        server.verify_mode = ssl.CERT_REQUIRED
        verifier = server
    if use.role == "server" or use.ca == cert:  # as in real connections, a server needs the root of a client's chain
        verifier.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if use.ca is None:
        verifier.load_default_certs()
    else:
        verifier.load_verify_locations(use.ca)
    for ca in use.further_cas:
        with suppress(OSError):  # reported where that file is required
            verifier.load_verify_locations(ca)
    try:
        _shake_hands(server, client, use.name)
    except (ssl.SSLError, ValueError) as error:  # ValueError: a name that TLS cannot carry
        reason = getattr(error, "verify_message", None) or error
        return f"the certificate in {cert} fails {use.role} authentication: {reason}"
    return None


def _shake_hands(server: ssl.SSLContext, client: ssl.SSLContext, name: str | None) -> None:
    to_server = ssl.MemoryBIO()
    to_client = ssl.MemoryBIO()
    sides = (
        client.wrap_bio(to_client, to_server, server_hostname=name),
        server.wrap_bio(to_server, to_client, server_side=True),
    )
    for side in sides * _FLIGHTS:
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    for side in sides:
        side.do_handshake()  # raises unless it has finished
