"""TLS contexts built from certificate files, and reloaded when the files change.

A context is never modified: a CA cannot be removed from one, and a session ticket would let a client skip certificate
verification. Changed files therefore get a new context, every handshake uses the newest one, and session tickets are
disabled. Established connections are not verified again. If the new files are invalid, an error is logged and the old
context stays in use.
"""

import logging
import os
import re
import ssl
import threading
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from time import time
from typing import Final, NamedTuple, Protocol, TypeAlias
lazy import asyncio
lazy import hashlib

from raftfs.errors import ConfigError
from raftfs.limits import CERTIFICATE_WARNING_S
lazy from raftfs.common.net.certificates import read_issuers, read_own_chain
lazy from raftfs.common.net.tls_trial import Use, find_handshake_failure
lazy from raftfs.common.thread_pool import to_thread

log = logging.getLogger(__name__)

PEM_BYTES_MAX: Final = 1024 * 1024
TLS_LOOK_S: Final = 5.0  # how often certificate files are checked for changes
TLS_WARN_S: Final = 24 * 3600.0  # between two warnings about the same certificate

_NO_PASSWORD: Final = ""
"""An empty key password. Without one, OpenSSL would prompt on the terminal for an encrypted key, and block."""

_RESTART_HINT: Final = (
    "systemd passes credentials to a service only when it starts. Renew the files named in LoadCredential=, and "
    "restart this server"
)

# Certificate-related TLS alerts (RFC 8446, 6.2), which occur only during a handshake.
_CERTIFICATE_ALERT = re.compile(
    r"ALERT_(CERTIFICATE_REQUIRED|UNKNOWN_CA|BAD_CERTIFICATE|CERTIFICATE_EXPIRED|CERTIFICATE_UNKNOWN"
    r"|CERTIFICATE_REVOKED|UNSUPPORTED_CERTIFICATE|ACCESS_DENIED|HANDSHAKE_FAILURE)"
)

_X509_CERTIFICATE_EXPIRED: Final = 10  # OpenSSL's verification code

_NOT_TLS_REASONS: Final = ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "PACKET_LENGTH", "HTTP_REQUEST")


class Contexts(Protocol):
    """A source of the current TLS contexts for new handshakes."""

    @property
    def server(self) -> ssl.SSLContext: ...
    @property
    def client(self) -> ssl.SSLContext: ...
    @property
    def expires_ms(self) -> int | None: ...


Files: TypeAlias = tuple[Path | None, Path | None, Path | None]
"""The paths of a certificate, its key, and a CA."""


class LoadedContexts(NamedTuple):
    """The TLS contexts from one load of the certificate files, the time at which the local certificate or its CA
    expires, if there is one, and the time from which that deserves a warning."""

    server: ssl.SSLContext | None
    client: ssl.SSLContext | None
    expires_ms: int | None
    warning_ms: int | None = None


def server_context(
    cert: Path,
    key: Path,
    *,
    ca: Path | None = None,
    need: bool = True,
    lowest: ssl.TLSVersion = ssl.TLSVersion.TLSv1_2,
) -> ssl.SSLContext:
    """Return a context for accepting connections. With ``ca``, clients must present a certificate from that CA, or may
    connect without one if ``need`` is False. Raises OSError, including ssl.SSLError."""
    context = _AlertCapturingContext(ssl.PROTOCOL_TLS_SERVER)
    context.sslobject_class = _AlertCapturingSSLObject
    if ca is not None:
        context.load_verify_locations(cafile=ca)
        context.verify_mode = ssl.CERT_REQUIRED if need else ssl.CERT_OPTIONAL
    context.minimum_version = lowest
    context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_TICKET | ssl.OP_NO_COMPRESSION
    context.num_tickets = 0
    context.load_cert_chain(cert, key, password=_NO_PASSWORD)
    return context


def verifying_context(ca: Path | str | None = None) -> ssl.SSLContext:
    """Like ``ssl.create_default_context``, but without the strict checks that reject a CA from a plain
    ``openssl req -x509``. An intermediate CA is accepted without its root."""
    context = ssl.create_default_context(cafile=ca)
    context.verify_flags = ssl.VERIFY_X509_TRUSTED_FIRST | ssl.VERIFY_X509_PARTIAL_CHAIN
    return context


def client_context(
    ca: Path | None = None,
    cert: Path | None = None,
    key: Path | None = None,
    *,
    lowest: ssl.TLSVersion = ssl.TLSVersion.TLSv1_2,
) -> ssl.SSLContext:
    """Return a context for connecting to servers. A server must present a certificate for its host name from ``ca``, or
    from the system's CAs if ``ca`` is None. ``cert`` is the client certificate; its key is in ``key`` or in the same
    file. Raises OSError, including ssl.SSLError."""
    context = verifying_context(ca)
    context.hostname_checks_common_name = False
    context.minimum_version = lowest
    if cert is not None:
        context.load_cert_chain(cert, key, password=_NO_PASSWORD)
    return context


def explain(error: BaseException) -> str | None:
    """Return a user-facing explanation of a failed TLS handshake, or None if ``error`` is not one."""
    causes = list(_exception_chain(error))
    for cause in reversed(causes):  # OpenSSL's original error is more specific than those that wrap it
        if isinstance(cause, ssl.SSLCertVerificationError):
            return f"its certificate failed verification: {getattr(cause, 'verify_message', None) or cause}"
    text = " ".join(map(str, causes))
    if (alert := _parse_alert(text)) is not None:
        return f"it rejected our client certificate, or requires one: {alert}"
    if any(word in text for word in _NOT_TLS_REASONS):
        return "it does not use TLS on that port (try http:// instead of https://)"
    reasons = [getattr(cause, "reason", None) or str(cause) for cause in causes if isinstance(cause, ssl.SSLError)]
    return f"the TLS connection failed: {reasons[-1]}" if reasons else None


def is_expiry(error: BaseException) -> bool:
    """Return True if a handshake failed because the certificate of either side, or of its CA, has expired."""
    for cause in _exception_chain(error):
        if getattr(cause, "verify_code", None) == _X509_CERTIFICATE_EXPIRED:
            return True
        if _parse_alert(str(cause)) == "certificate expired":
            return True
    return False


def describe_expiry(contexts: Contexts) -> str | None:
    """Say when the local certificate expired, or return None if it has not."""
    if contexts.expires_ms is None or contexts.expires_ms > time() * 1000:
        return None
    expired = datetime.fromtimestamp(contexts.expires_ms / 1000, UTC)
    return f"this server's certificate expired on {expired:%Y-%m-%d at %H:%M} UTC"


def refused_by_server(error: BaseException) -> bool:
    """Return True if the server rejected the client's certificate. In TLS 1.3 the client learns this only after it has
    sent a request, but the server has not processed that request."""
    return any(_parse_alert(str(cause)) is not None for cause in _exception_chain(error))


def _exception_chain(error: BaseException) -> Iterator[BaseException]:
    cause: BaseException | None = error
    while cause is not None:
        yield cause
        cause = cause.__cause__


def _parse_alert(text: str) -> str | None:
    """Return the certificate-related TLS alert in an OpenSSL error message, such as ``certificate required``."""
    found = _CERTIFICATE_ALERT.search(text)
    return None if found is None else found[1].lower().replace("_", " ")


def dns_names(certificate: object) -> set[str]:
    """Return the DNS names in a verified certificate, given as the result of ``getpeercert``."""
    names = certificate.get("subjectAltName", ()) if isinstance(certificate, dict) else ()
    return {value for kind, value in names if kind == "DNS"}


def common_name(certificate: object) -> str | None:
    """Return the common name in a ``getpeercert`` result, or None if it is missing or not valid in an HTTP header."""
    subject = certificate.get("subject", ()) if isinstance(certificate, dict) else ()
    found = next((value for parts in subject for kind, value in parts if kind == "commonName"), None)
    return found if found and found.isascii() and found.isprintable() else None


class _AlertCapturingSSLObject(ssl.SSLObject):
    """Attaches OpenSSL's outgoing alert to a handshake error, as the attribute ``alert``. asyncio closes the connection
    without sending the alert, so the listener has to send it."""

    outgoing: ssl.MemoryBIO

    def do_handshake(self) -> None:
        try:
            super().do_handshake()
        except ssl.SSLWantReadError, ssl.SSLWantWriteError:
            raise
        except ssl.SSLError as error:
            error.alert = self.outgoing.read()  # type: ignore[attr-defined]
            raise


class _AlertCapturingContext(ssl.SSLContext):
    def wrap_bio(
        self,
        incoming: ssl.MemoryBIO,
        outgoing: ssl.MemoryBIO,
        server_side: bool = False,
        server_hostname: str | bytes | None = None,
        session: ssl.SSLSession | None = None,
    ) -> ssl.SSLObject:
        wrapped = super().wrap_bio(incoming, outgoing, server_side, server_hostname, session)
        assert isinstance(wrapped, _AlertCapturingSSLObject)
        wrapped.outgoing = outgoing
        return wrapped


class Credentials:
    """A set of certificate files and their reloadable TLS contexts. ``name`` labels the metrics; ``table`` is the
    configuration section, for logs and errors. The constructor raises ConfigError for unusable files; after a failed
    reload, the last valid contexts stay in use.

    New files must pass a handshake for each of ``uses`` that the previous ones passed. A use that has never worked may
    be one that this installation does not need, for example behind a proxy, and must not prevent renewals."""

    def __init__(
        self, name: str, table: str, files: Files, make: Callable[[], LoadedContexts], uses: Sequence[Use] = ()
    ) -> None:
        self.name = name
        self.table = table
        self.reload_failures = 0
        self.reload_problem: str | None = None  # why the present files are not in use
        self._uses = uses
        self._cert_key_ca = files
        self._files = tuple(path for path in files if path is not None)
        systemd_dir = os.environ.get("CREDENTIALS_DIRECTORY")  # holds systemd's copies of the files
        self._is_from_systemd = systemd_dir is not None and any(
            path.is_relative_to(systemd_dir) for path in self._files
        )
        self._build_contexts, self._reload_lock = make, threading.Lock()
        self._tried_digest = self._seen_digest = self._digest_of_files()
        self._contexts, self.failed_uses = self._load()
        self._warned_s = float("-inf")
        self.warn_if_expiring()

    def __repr__(self) -> str:
        return f"Credentials({self.name!r}, {[str(path) for path in self._files]})"

    @property
    def server(self) -> ssl.SSLContext:
        assert self._contexts.server is not None
        return self._contexts.server

    @property
    def client(self) -> ssl.SSLContext:
        assert self._contexts.client is not None
        return self._contexts.client

    @property
    def expires_ms(self) -> int | None:
        """The current certificate's expiry time in milliseconds since the epoch, or None without a certificate."""
        return self._contexts.expires_ms

    @property
    def warning_ms(self) -> int | None:
        return self._contexts.warning_ms

    async def reload_if_changed(self) -> None:
        """Reload changed files once they have been stable between two calls, because a certificate and its key cannot
        be replaced atomically. Also warn if the certificate expires soon."""
        before, self._seen_digest = self._seen_digest, await to_thread(self._digest_of_files)
        if self._seen_digest == before and self._seen_digest != self._tried_digest:
            await to_thread(self.reload)
        elif self.reload_problem is not None and self._seen_digest == self._tried_digest:
            await to_thread(self._retry_rejected_files)
        self.warn_if_expiring()

    def warn_if_expiring(self) -> None:
        """Log a warning if the certificate expires soon or has expired, at most once per TLS_WARN_S."""
        now_s = time()
        if self.expires_ms is None or now_s - self._warned_s < TLS_WARN_S:
            return
        left_s = self.expires_ms / 1000 - now_s
        if 1000 * now_s > (self.warning_ms or self.expires_ms):
            self._warned_s = now_s
            when = "has expired" if left_s < 0 else f"expires in {left_s / 86_400:.1f} days"
            advice = _RESTART_HINT if self._is_from_systemd else "replace it with a new one"
            log.warning("%s: the certificate in %s, or its CA, %s: %s", self.table, self._files[0], when, advice)

    def reload(self) -> bool:
        """Load the files for new handshakes. If they are invalid, log an error and return False. Thread-safe."""
        with self._reload_lock:
            before, self._tried_digest = self._tried_digest, self._digest_of_files()
            try:
                self._adopt_files()
            except ConfigError as error:
                self.reload_problem = str(error)
                self.reload_failures += 1
                log.error("%s; the previous certificates remain in use", error)
                return False
            if self._is_from_systemd and self._tried_digest == before:
                log.warning("%s: the certificate files have not changed: %s", self.table, _RESTART_HINT)
            else:
                log.info("%s: reloaded the certificate files; new connections will use them", self.table)
            return True

    def _retry_rejected_files(self) -> None:
        """A certificate from a machine whose clock is ahead becomes valid by itself."""
        with self._reload_lock, suppress(ConfigError):
            self._adopt_files()
            log.info("%s: reloaded the certificate files, which have become usable", self.table)

    def _adopt_files(self) -> None:
        contexts, failed_uses = self._load()
        for use, failure in failed_uses.items():
            if use not in self.failed_uses:
                raise ConfigError(failure)
        self._contexts = contexts
        self.failed_uses = failed_uses
        self.reload_problem = None
        self._warned_s = float("-inf")

    def _try_uses(self) -> dict[Use, str]:
        cert, key, _ = self._cert_key_ca
        if cert is None:
            return {}
        failures = {use: find_handshake_failure(cert, key or cert, use) for use in self._uses}
        return {use: f"{self.table}: {failure}" for use, failure in failures.items() if failure is not None}

    def _digest_of_files(self) -> bytes:
        """Return a digest of the files' contents, or of the errors if they cannot be read."""
        digest = hashlib.sha256()
        for path in self._files:
            try:
                with path.open("rb") as file:
                    digest.update(hashlib.sha256(file.read(PEM_BYTES_MAX)).digest())
            except OSError as error:
                digest.update(f"error {error.errno} ".encode())
        return digest.digest()

    def _load(self) -> tuple[LoadedContexts, dict[Use, str]]:
        try:
            return self._build_contexts(), self._try_uses()
        except OSError as error:  # ssl.SSLError is one, too
            raise ConfigError(f"{self.table}: {explain_certificate_error(error, *self._cert_key_ca)}") from error
        except ConfigError as error:
            raise ConfigError(f"{self.table}: {error}") from error


def explain_certificate_error(error: OSError, cert: Path | None, key: Path | None, ca: Path | None) -> str:
    """Return OpenSSL's ``error`` with the setting and the file that it concerns, which OpenSSL does not name."""
    for setting, path in (("ca", ca), ("cert", cert), ("key", key)):
        if path is None:
            continue
        try:
            path.open("rb").close()
            if setting != "key":
                ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(path)
        except ssl.SSLError as rejected:
            return f"{setting} {path} must contain PEM certificates, saved as UTF-8: {rejected}"
        except FileNotFoundError:
            return f"{setting} {path} does not exist"
        except OSError as unread:
            return f"{setting} {path} cannot be read: {unread.strerror}"
    if cert is None:
        return f"the CA certificates cannot be loaded: {error}"
    where = f"cert {cert}" if key is None else f"key {key}"
    return f"{where} must contain the unencrypted PEM key of the first certificate in {cert}, saved as UTF-8: {error}"


class CertificateFiles[OwnFile: Path | None](Protocol):
    """A TLS section of the configuration. Only a client may lack its own certificate and key."""

    @property
    def cert(self) -> OwnFile: ...
    @property
    def key(self) -> OwnFile: ...
    @property
    def ca(self) -> Path | None: ...


class ClientPortFiles(CertificateFiles[Path], Protocol):
    @property
    def require_client_cert(self) -> bool: ...


def peer_credentials(files: CertificateFiles[Path], member: str | None = None) -> Credentials:
    """Return the credentials for both directions of the peer port: mutual TLS 1.3 with a single CA."""
    cert, key, ca = files.cert, files.key, files.ca

    def load() -> LoadedContexts:
        server = server_context(cert, key, ca=ca, lowest=ssl.TLSVersion.TLSv1_3)
        client = client_context(ca, cert, key, lowest=ssl.TLSVersion.TLSv1_3)
        return LoadedContexts(server, client, *_find_expiry(cert, ca))

    return Credentials("peer", "peer_tls", (cert, key, ca), load, [Use("server", ca, member), Use("client", ca)])


def node_credentials(files: ClientPortFiles, *, ask: bool = False, host: str | None = None) -> Credentials:
    """Return a node's credentials for its client port and forwarding. ``ask`` requests optional client certificates.
    ``host`` is that of its URL."""
    cert, key, ca = files.cert, files.key, files.ca
    ca_of_clients = ca if files.require_client_cert or ask else None

    def load() -> LoadedContexts:
        server = server_context(cert, key, ca=ca_of_clients, need=files.require_client_cert)
        return LoadedContexts(server, client_context(ca, cert, key), *_find_expiry(cert, ca))

    uses = [Use("server", cert), Use("server", ca), Use("server", cert, host)]
    if ca_of_clients is not None:
        uses.append(Use("client", ca_of_clients))
    return Credentials("client", "client_tls", (cert, key, ca), load, uses)


def frontend_credentials(files: ClientPortFiles, cluster_ca: Path | None = None) -> Credentials:
    """Return the server-only credentials for the port of a frontend or gateway. With a CA in ``files``, clients may
    present a certificate. ``cluster_ca`` is that of the nodes."""
    cert, key, ca = files.cert, files.key, files.ca

    def load() -> LoadedContexts:
        server = server_context(cert, key, ca=ca, need=files.require_client_cert)
        return LoadedContexts(server, None, *_find_expiry(cert, ca))

    # The server cannot know which CA its clients trust, so any that it trusts itself will do.
    own_cas = tuple(path for path in (ca, cluster_ca) if path is not None)
    uses = [Use("server", cert), Use("server", None, further_cas=own_cas)]
    return Credentials("frontend", "tls", (cert, key, ca), load, uses)


def dialing_credentials(files: CertificateFiles[Path | None]) -> Credentials:
    """Return the client-only credentials with which a frontend connects to nodes."""
    cert, key, ca = files.cert, files.key, files.ca

    def load() -> LoadedContexts:
        client = client_context(ca, cert, key)
        if cert is None:
            return LoadedContexts(None, client, None)
        return LoadedContexts(None, client, *_find_expiry(cert, ca))

    return Credentials("nodes", "nodes_tls", (cert, key, ca), load, [Use("client", cert), Use("client", ca)])


def _find_expiry(cert: Path, ca: Path | None) -> tuple[int, int]:
    """Return the earliest expiry in a certificate chain with its CA, and the time from which to warn. Raises
    ConfigError if clients would reject the chain."""
    chain = read_own_chain(cert)
    if ca is not None:
        try:
            chain += read_issuers(cert, ca)
        except ConfigError as error:  # OpenSSL accepts more files than that parser
            log.warning("the expiry of the CA is unknown: %s", error)
    first = min(chain, key=lambda certificate: certificate.not_after_ms)
    # Automatic renewals usually begin when a third of the lifetime is left.
    notice_ms = min(int(1000 * CERTIFICATE_WARNING_S), (first.not_after_ms - first.not_before_ms) // 4)
    return first.not_after_ms, first.not_after_ms - notice_ms


@asynccontextmanager
async def watch_certificate_files(
    credentials: Sequence[Credentials], *, period_s: float = TLS_LOOK_S
) -> AsyncIterator[None]:
    """Check the files for changes every ``period_s`` seconds until the ``with`` block ends."""

    async def poll_forever() -> None:
        while True:
            await asyncio.sleep(period_s)
            for each in credentials:
                try:
                    await each.reload_if_changed()
                except Exception:
                    log.exception("%s: cannot check the certificate files for changes", each.table)

    task = asyncio.create_task(poll_forever(), name="certificates")
    try:
        yield
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
