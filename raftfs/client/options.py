"""Client configuration. It is pure data, so that a client can be pickled and used after a fork."""

import os
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field
from typing import Any, Final, Self, TypeAlias

from yarl import URL

from raftfs import limits
from raftfs.client import connections
from raftfs.client.argument_types import check_local_path
from raftfs.client.connections import Connection
from raftfs.client.environment import (
    CA_VARIABLE,
    CERT_VARIABLE,
    ENDPOINT_DEFAULT,
    ENDPOINTS_VARIABLE,
    JWT_VARIABLE,
    KEY_VARIABLE,
    TOKEN_VARIABLE,
)
from raftfs.client.isolation import ImplicitEndpoints, mark_as_implicit
from raftfs.common.net.addresses import in_the_clear
from raftfs.common.net.tokens import absolute_token_reference, read_jwt, read_token
from raftfs.common.redaction import RedactedDict, Secret, redact
from raftfs.errors import ConfigError, InvalidRequest

CLIENT_ATTEMPT_S_DEFAULT: Final = 10.0  # an attempt that neither sends nor receives for this long is aborted
CLIENT_CONNECT_S_DEFAULT: Final = 3.0

StrPath: TypeAlias = str | os.PathLike[str]


class DefaultDeadline(float):
    """The ``deadline_s`` of a client that was given none. It does not wait that long for its first response."""


_DEADLINE_S_DEFAULT: Final = DefaultDeadline(limits.CLIENT_DEADLINE_S_DEFAULT)


def check_duration(name: str, seconds: object, error: type[InvalidRequest | ConfigError] = InvalidRequest) -> None:
    """Raise ``error`` unless ``seconds``, the value of the argument ``name``, is a positive number."""
    if not (isinstance(seconds, int | float) and seconds > 0):
        raise error(f"{name} must be a positive number of seconds, not {seconds!r}")


@dataclass(frozen=True, slots=True)
class Options:
    """The configuration of a client, available as ``Client.options``. Times are in seconds; see ``Client`` for the
    fields. Raises ConfigError for an invalid value."""

    endpoints: tuple[str, ...]
    deadline_s: float = limits.CLIENT_DEADLINE_S_DEFAULT
    attempt_s: float = CLIENT_ATTEMPT_S_DEFAULT
    connect_s: float = CLIENT_CONNECT_S_DEFAULT
    ca: str | None = None
    cert: str | None = None
    key: str | None = None
    token: str | None = field(default=None, repr=False)
    direct: bool = True
    jwt: str | None = field(default=None, repr=False)
    connection: str | None = None

    def __post_init__(self) -> None:
        for name in ("token", "jwt"):  # callers may serialize these fields
            if isinstance(getattr(self, name), Secret):
                object.__setattr__(self, name, str(getattr(self, name)))
        if self.key is not None and self.cert is None:
            raise ConfigError("key requires cert: pass the client certificate that the key belongs to")
        for name in ("deadline_s", "attempt_s", "connect_s"):
            check_duration(name, getattr(self, name), ConfigError)
        if self.token is not None:
            self.read_token()
        elif self.jwt is not None:
            read_jwt(self.jwt)
        if self.token is not None or self.jwt is not None:
            for endpoint in self.endpoints:
                if in_the_clear(endpoint):
                    raise ConfigError(f"the access token would be sent unencrypted to {endpoint}: use https://")

    def read_token(self) -> str | None:
        """Return the access token, reading it from its file if one is configured. Raises ConfigError if the file
        contains no token."""
        return None if self.token is None else str(read_token(self.token))


class Configured:
    """Base class of both clients. Builds ``options``, the only pickled state, from arguments and the environment."""

    def __init__(
        self,
        endpoints: str | Iterable[str] | None = None,
        *,
        deadline_s: float = _DEADLINE_S_DEFAULT,
        attempt_s: float = CLIENT_ATTEMPT_S_DEFAULT,
        connect_s: float = CLIENT_CONNECT_S_DEFAULT,
        ca: StrPath | None = None,
        cert: StrPath | None = None,
        key: StrPath | None = None,
        token: str | None = None,
        direct: bool = True,
        jwt: str | None = None,
        connection: str | Connection | None = None,
    ) -> None:
        """Arguments that are None come from the connection or, if URLs select the cluster, from the environment.
        ``key`` does so only if ``cert`` does too, and ``token`` and ``jwt`` only if both are None."""
        token = redact(token)
        jwt = redact(jwt)
        defaults = _choose_defaults(endpoints, connection)
        if ca is None:
            ca = defaults.ca
        if cert is None and key is None:
            cert = defaults.cert
            key = defaults.key
        for name, path in (("ca", ca), ("cert", cert), ("key", key)):
            if path is not None:
                check_local_path(name, path)
        ca, cert, key = (None if path is None else os.path.abspath(path) for path in (ca, cert, key))
        if token is None and jwt is None:
            token = redact(defaults.token)
            jwt = redact(defaults.jwt)
        _check_credential_type("token", token)
        _check_credential_type("jwt", jwt)
        token = None if token is None else absolute_token_reference(token)
        jwt = None if jwt is None or token is not None else absolute_token_reference(jwt)
        urls = resolve_endpoints(defaults.endpoints)
        self.options = Options(
            urls, deadline_s, attempt_s, connect_s, ca, cert, key, token, direct, jwt, defaults.name or None
        )

    @classmethod
    def _from_options(cls, options: Options) -> Self:
        """Return a client with this configuration."""
        arguments = RedactedDict(asdict(options))
        arguments["endpoints"] = options.endpoints  # ``asdict`` drops the state of ``ImplicitEndpoints``
        if options.connection is not None:  # neither the environment nor the connections file may add to it
            arguments["connection"] = Connection(options.connection, arguments.pop("endpoints"))
        return cls(**arguments)

    def __reduce__(self) -> tuple[Any, ...]:
        return (type(self)._from_options, (self.options,))

    def __repr__(self) -> str:
        return f"{type(self).__name__}({list(self.options.endpoints)!r})"


def _check_credential_type(name: str, given: object) -> None:
    if not isinstance(given, str | None):
        kind = bytes if isinstance(given, bytes) else type(given)  # not the redacted subclass
        raise ConfigError(f"{name} must be a str, not {kind.__name__}")


def _choose_defaults(endpoints: str | Iterable[str] | None, connection: str | Connection | None) -> Connection:
    """Return the endpoints and the default credentials: all of a connection, or else those of the environment, in a
    connection without a name. Raises ConfigError."""
    if isinstance(connection, Connection):
        return connection
    if (saved := connections.select(endpoints, connection)) is not None:
        return mark_connection_as_implicit(saved)
    return Connection(
        "",
        resolve_endpoints(endpoints),
        ca=os.environ.get(CA_VARIABLE) or None,
        cert=os.environ.get(CERT_VARIABLE) or None,
        key=os.environ.get(KEY_VARIABLE) or None,
        token=os.environ.get(TOKEN_VARIABLE) or None,
        jwt=os.environ.get(JWT_VARIABLE) or None,
    )


def mark_connection_as_implicit(saved: Connection) -> Connection:
    """Prepare a connection that was just read from the connections file for use by a client. Raises ConfigError."""
    return saved._replace(endpoints=mark_as_implicit(resolve_endpoints(saved.endpoints)))


def without_credentials(arguments: RedactedDict) -> dict[str, Any]:
    """Return a client's keyword arguments in a form that may be published. ``@FILE`` is no secret, and stays."""
    public = RedactedDict(arguments)
    for name in ("token", "jwt"):
        if public.get(name) is not None and not str(public[name]).startswith("@"):
            del public[name]
    if isinstance(public.get("connection"), Connection):
        public["endpoints"] = list(public.pop("connection").endpoints)
        public.pop("host", None)  # fsspec's name for the connection
    return dict(public)


def create_client_ignoring_env[C: "Configured"](kind: type[C], options: Options) -> C:
    """Create a client from ``options`` alone, because the environment may hold the token of another cluster."""
    client = kind.__new__(kind)
    client.options = options
    return client


def resolve_endpoints(endpoints: str | Iterable[str] | None) -> tuple[str, ...]:
    """Return the normalized endpoint URLs. The default is RAFTFS_ENDPOINTS (comma-separated), or else a local server.
    Raises ConfigError for anything but the ``http://`` or ``https://`` URL of a server."""
    if endpoints is None:
        return mark_as_implicit(resolve_endpoints(os.environ.get(ENDPOINTS_VARIABLE) or ENDPOINT_DEFAULT))
    if isinstance(endpoints, ImplicitEndpoints):
        return endpoints
    if isinstance(endpoints, str):
        endpoints = [part for part in endpoints.split(",") if part.strip()]
    given: object = endpoints
    candidates = endpoints if isinstance(given, Iterable) and not isinstance(given, bytes) else [given]
    urls = tuple(dict.fromkeys(map(_normalize_endpoint, candidates)))
    if not urls:
        raise ConfigError("no endpoint given: pass at least one URL, such as http://127.0.0.1:7400")
    return urls


def _normalize_endpoint(given: object) -> str:
    if not isinstance(given, str):
        raise ConfigError(f"an endpoint must be a str such as 'http://127.0.0.1:7400', not {given!r}")
    endpoint = given.strip()
    if endpoint.count("://") > 1:
        raise ConfigError(
            f"{endpoint!r} is not a single URL: separate multiple URLs with commas, without brackets or quotes"
        )
    try:
        url = URL(endpoint)
        port = url.port
    except ValueError as error:
        raise ConfigError(f"endpoint {endpoint!r} is not a URL: {error}") from None
    if url.scheme not in ("http", "https") or not url.host or port is None:
        suggestion = "http://host:port" if "://" in endpoint else f"http://{endpoint}"
        if connections.is_valid_name(endpoint):
            suggestion += "; for names, see `raftfs connection list`"
        raise ConfigError(f"endpoint {endpoint!r} must look like {suggestion}")
    if url.user or url.password or url.raw_query_string or url.raw_fragment:
        raise ConfigError(f"endpoint {endpoint!r} must be a plain URL: no user, query or fragment")
    return str(url).rstrip("/")
