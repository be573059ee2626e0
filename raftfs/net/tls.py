"""TLS contexts from certificate files, and new contexts when the files change.

A TLS context never changes after it was made. A CA could not be removed from it, and a client with a session ticket
could return without a check of its certificate. So changed files get a new context, every handshake uses the newest
one, and there are no session tickets. Established connections are not checked again. If the new files are invalid, the
old context stays in use, and an error is logged.
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
import os
import re
import ssl
import threading
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from time import time
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol, TypeAlias

from raftfs.errors import ConfigError
from raftfs.limits import CERTIFICATE_WARNING_S, PEM_BYTES_MAX, TLS_LOOK_S, TLS_WARN_S

if TYPE_CHECKING:
    from raftfs.settings import ClientTLS, FrontendTLS, NodesTLS, PeerTLS

log = logging.getLogger(__name__)

_NO_PASSWORD: Final = ""
"""The password for keys. Without one, OpenSSL would ask for the password of a protected key on the terminal, and
wait."""

_RESTART: Final = (
    "systemd passes credentials to a service only when it starts. Renew the files named in LoadCredential=, and "
    "restart this server"
)

# Alerts about a certificate (RFC 8446, 6.2); they come in a handshake only.
_ALERT = re.compile(
    r"ALERT_(CERTIFICATE_REQUIRED|UNKNOWN_CA|BAD_CERTIFICATE|CERTIFICATE_EXPIRED|CERTIFICATE_UNKNOWN"
    r"|CERTIFICATE_REVOKED|UNSUPPORTED_CERTIFICATE|ACCESS_DENIED|HANDSHAKE_FAILURE)"
)

_NO_TLS: Final = ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "PACKET_LENGTH", "HTTP_REQUEST")


class Contexts(Protocol):
    """The TLS contexts for handshakes that begin now."""

    @property
    def server(self) -> ssl.SSLContext: ...
    @property
    def client(self) -> ssl.SSLContext: ...


Files: TypeAlias = tuple[Path | None, Path | None, Path | None]
"""The paths of a certificate, its key, and a CA."""


class Made(NamedTuple):
    """TLS contexts that were made from one state of the files. ``expires_ms`` is when the own certificate expires; None
    without one."""

    server: ssl.SSLContext | None
    client: ssl.SSLContext | None
    expires_ms: int | None


def server_context(
    cert: Path, key: Path, *, ca: Path | None = None, need: bool = True,
    lowest: ssl.TLSVersion = ssl.TLSVersion.TLSv1_2,
) -> ssl.SSLContext:  # fmt: skip
    """Return a context for accepting connections.

    With ``ca``, a client must show a certificate of this CA; with ``need=False`` it may connect without one. Raises
    OSError, of which ssl.SSLError is a subclass.
    """
    context = _ServerContext(ssl.PROTOCOL_TLS_SERVER)
    context.sslobject_class = _ServerSide
    if ca is not None:
        context.load_verify_locations(cafile=ca)
        context.verify_mode = ssl.CERT_REQUIRED if need else ssl.CERT_OPTIONAL
    context.minimum_version = lowest
    context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_TICKET | ssl.OP_NO_COMPRESSION
    context.num_tickets = 0
    context.load_cert_chain(cert, key, password=_NO_PASSWORD)
    return context


def client_context(
    ca: Path | None = None, cert: Path | None = None, key: Path | None = None,
    *, lowest: ssl.TLSVersion = ssl.TLSVersion.TLSv1_2,
) -> ssl.SSLContext:  # fmt: skip
    """Return a context for connecting to servers.

    A server must show a certificate for its host's name that was issued by ``ca``; None stands for the CAs that this
    machine trusts. ``cert`` is the own certificate, for servers that ask for one; its key is in ``key`` or in the same
    file. Raises OSError, of which ssl.SSLError is a subclass.
    """
    context = ssl.create_default_context(ssl.Purpose.SERVER_AUTH, cafile=ca)
    context.hostname_checks_common_name = False
    context.minimum_version = lowest
    if cert is not None:
        context.load_cert_chain(cert, key, password=_NO_PASSWORD)
    return context


def explain(error: BaseException) -> str | None:
    """Return the cause of a failed TLS handshake in words for users; None if ``error`` has another cause."""
    causes = list(_causes(error))
    for cause in reversed(causes):  # the original error of OpenSSL says more than those raised from it
        if isinstance(cause, ssl.SSLCertVerificationError):
            return f"its certificate failed verification: {getattr(cause, 'verify_message', None) or cause}"
    text = " ".join(map(str, causes))
    if (alert := _alert(text)) is not None:
        return f"it rejected our client certificate, or requires one: {alert}"
    if any(word in text for word in _NO_TLS):
        return "it does not use TLS on that port (try http:// instead of https://)"
    reasons = [getattr(cause, "reason", None) or str(cause) for cause in causes if isinstance(cause, ssl.SSLError)]
    return f"the TLS connection failed: {reasons[-1]}" if reasons else None


def refused_by_server(error: BaseException) -> bool:
    """Return True if the server ended the handshake because of the client's certificate. In TLS 1.3, the client only
    learns this after it has sent a request; the server has not processed that."""
    return any(_alert(str(cause)) is not None for cause in _causes(error))


def _causes(error: BaseException) -> Iterator[BaseException]:
    """Yield an exception and all exceptions from which it was raised."""
    cause: BaseException | None = error
    while cause is not None:
        yield cause
        cause = cause.__cause__


def _alert(text: str) -> str | None:
    """Return the TLS alert in an error message of OpenSSL: ``certificate required`` for ``[SSL:
    TLSV13_ALERT_CERTIFICATE_REQUIRED] tlsv13 alert certificate required``."""
    found = _ALERT.search(text)
    return None if found is None else found[1].lower().replace("_", " ")


def dns_names(certificate: object) -> set[str]:
    """Return the DNS names in a verified certificate, which has the form that ``getpeercert`` returns."""
    names = certificate.get("subjectAltName", ()) if isinstance(certificate, dict) else ()
    return {value for kind, value in names if kind == "DNS"}


def common_name(certificate: object) -> str | None:
    """Return the subject's common name in a verified certificate, which has the form that ``getpeercert`` returns. None
    if there is none, or if it could not be sent in an HTTP header."""
    subject = certificate.get("subject", ()) if isinstance(certificate, dict) else ()
    found = next((value for parts in subject for kind, value in parts if kind == "commonName"), None)
    return found if found and found.isascii() and found.isprintable() else None


class _ServerSide(ssl.SSLObject):
    """Adds the alert that OpenSSL wants to send to the error of a failed handshake, as the attribute ``alert``. asyncio
    closes the connection without sending it, so the listener has to."""

    outgoing: ssl.MemoryBIO

    def do_handshake(self) -> None:
        try:
            super().do_handshake()
        except (ssl.SSLWantReadError, ssl.SSLWantWriteError):
            raise
        except ssl.SSLError as error:
            error.alert = self.outgoing.read()  # type: ignore[attr-defined]
            raise


class _ServerContext(ssl.SSLContext):
    """A context whose connections are ``_ServerSide`` objects."""

    def wrap_bio(
        self, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO, server_side: bool = False,
        server_hostname: str | bytes | None = None, session: ssl.SSLSession | None = None,
    ) -> ssl.SSLObject:  # fmt: skip
        made = super().wrap_bio(incoming, outgoing, server_side, server_hostname, session)
        assert isinstance(made, _ServerSide)
        made.outgoing = outgoing
        return made


class Credentials:
    """The certificate files of a port, or for connecting to nodes, and the TLS contexts made from them. ``name`` is
    used in metrics; ``table``, the table of the configuration, in logs and errors.

    The constructor raises ConfigError if the files cannot be used. Later, the last valid contexts stay in use.
    """

    def __init__(self, name: str, table: str, files: Files, make: Callable[[], Made]) -> None:
        self.name = name
        self.table = table
        self.failures = 0
        """How often changed files could not be used."""
        self._named = files
        self._files = tuple(path for path in files if path is not None)
        handed_over = os.environ.get("CREDENTIALS_DIRECTORY")  # with systemd's copies of certificate files
        self._is_handed_over = handed_over is not None and any(path.is_relative_to(handed_over) for path in self._files)
        self._make, self._reloading = make, threading.Lock()
        self._tried = self._seen = self._fingerprint()
        self._made = self._load()
        self._warned_s = float("-inf")
        self.warn()

    def __repr__(self) -> str:
        return f"Credentials({self.name!r}, {[str(path) for path in self._files]})"

    @property
    def server(self) -> ssl.SSLContext:
        assert self._made.server is not None
        return self._made.server

    @property
    def client(self) -> ssl.SSLContext:
        assert self._made.client is not None
        return self._made.client

    @property
    def expires_ms(self) -> int | None:
        """The time at which the present certificate expires, in milliseconds since the epoch; None if there is none."""
        return self._made.expires_ms

    async def reload_changed(self) -> None:
        """Use changed files if they are the same as at the previous call: certificate and key cannot be replaced in one
        step. Log a warning, once a day, if the certificate expires soon."""
        before, self._seen = self._seen, await asyncio.to_thread(self._fingerprint)
        if self._seen == before and self._seen != self._tried:
            await asyncio.to_thread(self.reload)
        self.warn()

    def warn(self) -> None:
        """Log a warning if the certificate expires soon or has expired; at most once in TLS_WARN_S."""
        now_s = time()
        if self.expires_ms is None or now_s - self._warned_s < TLS_WARN_S:
            return
        left_s = self.expires_ms / 1000 - now_s
        if left_s < CERTIFICATE_WARNING_S:
            self._warned_s = now_s
            when = "has expired" if left_s < 0 else f"expires in {left_s / 86_400:.1f} days"
            way = _RESTART if self._is_handed_over else "replace it with a new one"
            log.warning("%s: the certificate in %s %s: %s", self.table, self._files[0], when, way)

    def reload(self) -> bool:
        """Use the present files for new handshakes. Return False, and log an error, if they are invalid. Can be called
        from any thread."""
        with self._reloading:
            before, self._tried = self._tried, self._fingerprint()
            try:
                self._made = self._load()
            except ConfigError as error:
                self.failures += 1
                log.error("%s; the previous certificates remain in use", error)
                return False
            self._warned_s = float("-inf")
            if self._is_handed_over and self._tried == before:
                log.warning("%s: the certificate files have not changed: %s", self.table, _RESTART)
            else:
                log.info("%s: reloaded the certificate files; new connections will use them", self.table)
            return True

    def _fingerprint(self) -> bytes:
        """Return a digest of the files' contents, or of the errors if they cannot be read."""
        digest = hashlib.sha256()
        for path in self._files:
            try:
                with path.open("rb") as file:
                    digest.update(hashlib.sha256(file.read(PEM_BYTES_MAX)).digest())
            except OSError as error:
                digest.update(f"error {error.errno} ".encode())
        return digest.digest()

    def _load(self) -> Made:
        try:
            return self._make()
        except OSError as error:  # ssl.SSLError is one, too
            raise ConfigError(f"{self.table}: {name_fault(error, *self._named)}") from error
        except ConfigError as error:
            raise ConfigError(f"{self.table}: {error}") from error


def name_fault(error: OSError, cert: Path | None, key: Path | None, ca: Path | None) -> str:
    """Return why certificate files cannot be used, in words for users. ``error`` is OpenSSL's error, which does not
    name the wrong file."""
    from raftfs.net.pem_files import find_fault  # slow to import, and only needed after a mistake

    try:
        if (fault := find_fault(cert, key, ca)) is not None:
            return fault
    except FileNotFoundError as missing:
        return f"{missing.filename} does not exist"
    except PermissionError as refused:
        return f"this user has no permission to read {refused.filename}"
    except OSError as unread:
        return f"{unread.filename} cannot be read: {unread.strerror}"
    files = ", ".join(str(path) for path in (cert, key, ca) if path is not None)
    return f"certificate files cannot be used: {error}; check {files}"


def peer_credentials(files: PeerTLS) -> Credentials:
    """Return the credentials for the peer port, for both directions: TLS 1.3, and each side shows a certificate of the
    same CA."""
    cert, key, ca, lowest = files.cert, files.key, files.ca, ssl.TLSVersion.TLSv1_3
    return Credentials("peer", "peer_tls", (cert, key, ca), lambda: Made(
        server_context(cert, key, ca=ca, lowest=lowest), client_context(ca, cert, key, lowest=lowest), _expiry(cert)
    ))  # fmt: skip


def node_credentials(files: ClientTLS, *, ask: bool = False) -> Credentials:
    """Return the credentials for a node's client port, and for forwarding to other nodes. With ``ask``, clients may
    show a certificate."""
    cert, key, ca, need = files.cert, files.key, files.ca, files.require_client_cert
    return Credentials("client", "client_tls", (cert, key, ca), lambda: Made(
        server_context(cert, key, ca=ca if need or ask else None, need=need), client_context(ca, cert, key),
        _expiry(cert),
    ))  # fmt: skip


def frontend_credentials(files: FrontendTLS) -> Credentials:
    """Return the credentials for a frontend's port, without a client context. With a CA, clients may show a
    certificate."""
    cert, key, ca = files.cert, files.key, files.ca
    return Credentials("frontend", "tls", (cert, key, ca), lambda: Made(
        server_context(cert, key, ca=ca, need=files.require_client_cert), None, _expiry(cert)
    ))  # fmt: skip


def dialing_credentials(files: NodesTLS) -> Credentials:
    """Return the credentials with which a frontend connects to nodes, without a server context."""
    cert, key, ca = files.cert, files.key, files.ca
    return Credentials("nodes", "nodes_tls", (cert, key, ca), lambda: Made(
        None, client_context(ca, cert, key), None if cert is None else _expiry(cert)
    ))  # fmt: skip


def _expiry(cert: Path) -> int:
    """Return the earliest time at which a certificate of a chain expires. Raises ConfigError for a certificate that
    clients would refuse."""
    from raftfs.net.certificates import read_shown  # slow to import, and only needed with certificates

    return min(certificate.not_after_ms for certificate in read_shown(cert))


@asynccontextmanager
async def watching(credentials: Sequence[Credentials], *, period_s: float = TLS_LOOK_S) -> AsyncIterator[None]:
    """Check the files for changes every ``period_s`` seconds until the ``with`` block ends."""

    async def look_for_ever() -> None:
        while True:
            await asyncio.sleep(period_s)
            for each in credentials:
                try:
                    await each.reload_changed()
                except Exception:
                    log.exception("%s: cannot check the certificate files for changes", each.table)

    task = asyncio.create_task(look_for_ever(), name="certificates")
    try:
        yield
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
