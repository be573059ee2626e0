"""The configuration of a node and of a frontend, as frozen pydantic models: the keys, and the constraints between them.

Times are in seconds unless a key's name has another unit; times and sizes can also be strings with a unit. The
docstrings of the keys are the configuration reference.
"""

import ipaddress
import os
import re
import tomllib
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal, Self, TypeAlias
from urllib.parse import urlsplit

from pydantic import (
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    ValidationError,
    ValidationInfo,
    field_validator,
    model_validator,
)

from raftfs import limits
from raftfs.common import amounts
from raftfs.common.disk import remote_spellings, text_files
from raftfs.common.net.addresses import NEEDS_BRACKETS, lacks_brackets, names_this_machine
from raftfs.common.net.addresses import in_the_clear as in_the_clear
from raftfs.common.net.addresses import is_loopback as is_loopback
from raftfs.common.net.addresses import split_address as split_address
from raftfs.errors import ConfigError as ConfigError
from raftfs.errors import InvalidRequest
from raftfs.models.validation import match_case_of_choices, wrong_fields
lazy from raftfs.common import encryption

CHUNK_GRACE_S_DEFAULT: Final = 600.0
COLLECT_PERIOD_S_DEFAULT: Final = 60.0
BACKFILL_MB_PER_S_DEFAULT: Final = 100.0
CHUNK_MEMORY_BYTES_DEFAULT: Final = 64 * 1024 * 1024  # in memory, for chunks that only other members store

LogLevel = Annotated[
    str,
    BeforeValidator(lambda value: value.upper() if isinstance(value, str) else value),
    Field(pattern=r"^(DEBUG|INFO|WARNING|ERROR)$"),
]
_Name = Annotated[str, Field(pattern=r"^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$")]
_Deadline = Annotated[float, Field(gt=0, le=limits.REQUEST_DEADLINE_S_MAX)]

if TYPE_CHECKING:
    _Path: TypeAlias = Path | Any  # lets callers pass strings, which pydantic converts
else:
    _Path = Path

_PUBLIC_URL: Final = r"https?://[^/?#@\s]+((?:/[A-Za-z0-9._~-]+)*)/?"
_HOST_NAME: Final = r"[^\s/:@?#\[\]]+"
_ROUTES: Final = ("v1", "ui", "s", "livez", "readyz", "metrics", "openapi.json")


class ConfigModel(BaseModel):
    """The base class of a configuration file's model and of the models of its TOML tables."""

    # A misplaced access token must not appear in an error's text.
    model_config = ConfigDict(extra="forbid", frozen=True, defer_build=True, hide_input_in_errors=True)

    def __init__(self, /, *values: Any, **keys: Any) -> None:
        """Assign ``values`` to the fields in order. Raises ValidationError, a ValueError, for invalid keys."""
        model = type(self)
        if len(values) > len(model.model_fields):
            raise TypeError(f"too many positional arguments for {model.__name__}")
        try:
            super().__init__(**dict(zip(model.model_fields, values, strict=False)), **keys)
        except ValidationError as error:
            error.add_note(wrong_fields(error, model))
            raise

    @field_validator("*", mode="before")
    @classmethod
    def _accept_choices_in_any_case(cls, value: object, info: ValidationInfo) -> object:
        assert info.field_name is not None
        return match_case_of_choices(value, cls.model_fields[info.field_name].annotation)

    @model_validator(mode="after")
    def _validate(self) -> Self:
        self._check()
        return self

    def _check(self) -> None:
        """Raise ValueError if the keys are inconsistent."""

    def model_copy(self, *, update: Mapping[str, Any] | None = None, deep: bool = False) -> Self:
        """Return a copy. Unlike pydantic, validate ``update``, so that a copy cannot bypass the security checks."""
        copy = super().model_copy(update=dict(update or {}), deep=deep)
        return type(self)(**{name: getattr(copy, name) for name in copy.model_fields_set})

    @classmethod
    def load(cls, path: str | os.PathLike[str], **overrides: Any) -> Self:
        """Read a TOML file; ``overrides`` that are not None replace its keys. Raises ConfigError, which names the file,
        the key and the problem."""
        if not isinstance(path, str | os.PathLike):
            raise TypeError(f"path must be a str or a path, not {type(path).__name__}")
        path = Path(path)
        try:
            values = tomllib.loads(text_files.read(path))
        except OSError as error:
            raise ConfigError(f"cannot read configuration {path}: {error.strerror}") from error
        except text_files.NotTextError as error:
            raise ConfigError(f"cannot read configuration {path}: {error}") from error
        except ValueError as error:
            raise ConfigError(f"configuration {path} is not valid TOML: {error}") from error
        values |= {key: value for key, value in overrides.items() if value is not None}
        return cls.from_keys(values, lambda problem: ConfigError(f"configuration {path}: {problem}"))

    @classmethod
    def from_keys(cls, keys: Mapping[str, Any], make_error: Callable[[str], Exception]) -> Self:
        """Validate a user's input. Raises ``make_error(message)``, with a message that names the invalid keys."""
        try:
            return cls(**keys)
        except ValidationError as error:
            raise make_error(_describe_misplaced_key(error, cls) or wrong_fields(error, cls)) from None


class MemberConfig(ConfigModel):
    """A member of the cluster. Once the cluster has formed, the list only needs to contain this node and some of the
    other members."""

    id: _Name
    """Name of the member."""
    peer: str
    """host:port of the member's peer port, to which the other nodes connect."""
    url: str
    """URL of the member's HTTP API."""

    def _check(self) -> None:
        split_address(self.peer)
        if not self.url.startswith(("http://", "https://")):
            raise ValueError(f"url {self.url!r} must start with http:// or https://")


if TYPE_CHECKING:
    _Members: TypeAlias = list[MemberConfig] | Any  # lets callers pass dicts, which pydantic converts
else:
    _Members = list[MemberConfig]


class PeerTLS(ConfigModel):
    """PEM files for mutual TLS on the peer port."""

    cert: _Path
    """The node's certificate. It must contain the member's `id` as a DNS name."""
    key: _Path
    """Private key of the certificate."""
    ca: _Path
    """CA certificate used to verify the other members."""


class ClientTLS(PeerTLS):
    """PEM files for TLS on the client port."""

    cert: _Path
    """The node's certificate. It must be valid for the host in this member's `url`."""
    ca: _Path
    """CA certificate used to verify client certificates and the client ports of the other nodes."""
    require_client_cert: bool = False
    """Reject clients that do not present a certificate issued by `ca`."""


class FrontendTLS(ConfigModel):
    """PEM files for TLS on a frontend's port."""

    cert: _Path
    """The frontend's certificate. It must be valid for the host in the frontend's URL."""
    key: _Path
    """Private key of the certificate."""
    ca: _Path | None = None
    """CA certificate used to verify client certificates."""
    require_client_cert: bool = False
    """Reject clients that do not present a certificate issued by `ca`."""

    def _check(self) -> None:
        if self.require_client_cert and self.ca is None:
            raise ValueError("require_client_cert requires ca, the CA that client certificates are verified against")


class NodesTLS(ConfigModel):
    """PEM files for a frontend's TLS connections to the nodes."""

    ca: _Path
    """CA certificate used to verify the nodes."""
    cert: _Path | None = None
    """The frontend's client certificate, if the nodes require one."""
    key: _Path | None = None
    """Private key of the certificate."""

    def _check(self) -> None:
        if (self.cert is None) != (self.key is None):
            raise ValueError("cert and key must be set together")


class ProviderConfig(ConfigModel):
    """An OpenID Connect identity provider, for single sign-on. Use the same providers on all nodes. A node contacts a
    provider only for sign-ins and `raftfs doctor`, through the proxy in `HTTPS_PROXY` if that is set."""

    name: _Name
    """Name of the provider. Bindings refer to it, and it is part of each person's identity, so never reuse it for
    another provider."""
    issuer: str
    """The provider's issuer URL, exactly as in the `iss` claim of its JWTs."""
    title: str | None = None
    """Name that the sign-in page shows. Default: `name`."""
    client_id: Annotated[str, Field(min_length=1)] | None = None
    """Client ID under which raftfs is registered at the provider. Without it, people cannot sign in."""
    client_secret_file: _Path | None = None
    """File with the client secret, if raftfs is registered as a confidential client."""
    scopes: list[Annotated[str, Field(pattern=r"^[!-~]+$")]] = ["openid", "profile", "email"]
    """Scopes to request. Many providers report groups only for the scope `groups`."""
    audiences: list[Annotated[str, Field(min_length=1)]] = []
    """Accepted values of the `aud` claim in the JWTs of workloads. Without it, no JWT is exchanged for a session."""
    ca: _Path | None = None
    """CA certificate used to verify the provider, and an `https://` proxy. Default: the system's CAs."""
    keys_file: _Path | None = None
    """File with the provider's public keys (JWKS), for an issuer whose keys the nodes cannot download."""
    client_auth: Literal["auto", "client_secret_basic", "client_secret_post"] = "auto"
    """How the client secret is sent: in the `Authorization` header, or in the form. `auto` tries the methods that the
    provider advertises, in this order."""
    device_flow: bool = True
    """Offer the device flow to `raftfs login`, if the provider has it."""

    def _check(self) -> None:
        if self.client_id is None and not self.audiences:
            raise ValueError(f"provider {self.name} requires client_id (for people), audiences (for workloads) or both")
        if self.client_id is None and self.client_secret_file is not None:
            raise ValueError("client_secret_file requires client_id")
        if self.client_auth != "auto" and self.client_secret_file is None:
            raise ValueError("client_auth requires client_secret_file")
        if "openid" not in self.scopes:
            raise ValueError('scopes must include "openid"')
        if self.keys_file is not None and self.client_id is None:
            return  # the issuer is never contacted, and need not be a URL
        if not re.fullmatch(r"https?://[^/?#@\s]+[^?#\s]*", self.issuer) or in_the_clear(self.issuer):
            raise ValueError(f"issuer {self.issuer!r} must be an https:// URL, such as https://login.example.org")
        if "/.well-known/" in self.issuer:
            raise ValueError(f"issuer {self.issuer!r} must end before /.well-known/")


if TYPE_CHECKING:
    _Providers: TypeAlias = list[ProviderConfig] | Any
else:
    _Providers = list[ProviderConfig]


class AuthConfig(ConfigModel):
    """Access control. If this table is present, even if it is empty, clients must authenticate with an access token or
    a client certificate."""

    root_tokens: list[Annotated[str, Field(pattern=r"^[0-9a-f]{64}$")]] = []
    """SHA-256 hashes of the root tokens, which have all permissions. Use the same list on all nodes."""
    frontends: list[str] = []
    """Certificate names of trusted frontends. Nodes trust these frontends to report a client's certificate and IP
    address."""
    requests_per_s: Annotated[int, Field(ge=0, le=limits.REQUESTS_PER_S_MAX)] = 0
    """Rate limit per client IP address, in requests per second; 0 means unlimited."""
    providers: _Providers = []
    """Identity providers for single sign-on."""

    def _check(self) -> None:
        if len(set(names := [provider.name for provider in self.providers])) != len(names):
            raise ValueError(f"two providers have the same name: {sorted(names)}")


class RaftTimes(ConfigModel):
    """Raft heartbeat and election timing. The minimum election timeout must be at least three heartbeat intervals.
    Raise all three values if the network latency between nodes is high. While machines are overloaded, the timeouts
    increase automatically, by up to a factor of five."""

    heartbeat_ms: Annotated[int, Field(ge=5, le=5_000)] = 50
    """Interval between the leader's heartbeats. An idle leader doubles it, up to a quarter of the minimum timeout."""
    election_timeout_ms_min: Annotated[int, Field(ge=20, le=60_000)] = 400
    """Minimum election timeout. A follower starts an election if it receives no heartbeat for a random time between the
    minimum and the maximum."""
    election_timeout_ms_max: Annotated[int, Field(ge=30, le=120_000)] = 800
    """Maximum election timeout. A leader that has no quorum for this long steps down."""

    def _check(self) -> None:
        if not self.heartbeat_ms * 3 <= self.election_timeout_ms_min < self.election_timeout_ms_max:
            raise ValueError(
                "the timeouts must satisfy 3 * heartbeat_ms <= election_timeout_ms_min < election_timeout_ms_max"
            )


class PublicConfig(ConfigModel):
    """Keys for a server behind reverse proxies."""

    host_names: list[str] = []
    """Additional host names that clients use for this server, besides the machine's own names and those elsewhere in
    the configuration. Other names are rejected to prevent DNS rebinding. Needed only without TLS and access control."""
    public_url: str | None = None
    """External URL of this server behind a reverse proxy, including the path prefix if there is one."""
    trusted_proxies: list[str] = []
    """IP addresses and networks of reverse proxies that are trusted to report the client's address."""

    @field_validator("*", mode="before")
    @classmethod
    def _parse_amount(cls, value: object, field: ValidationInfo) -> object:
        """Convert a string such as "10min" or "2GiB" to the unit in the key's name, for all keys of subclasses."""
        name = field.field_name or ""
        if not isinstance(value, str) or not value.rstrip()[-1:].isalpha():
            return value
        if name.endswith("_bytes"):
            return amounts.parse_size(value)
        if name.endswith("_days"):
            return amounts.parse_duration(value) / amounts.DAY_S
        if name.endswith("_s") and not name.endswith("_per_s"):
            return amounts.parse_duration(value)
        return value

    def _check(self) -> None:
        if self.public_url is not None:
            _check_public_url(self.public_url)
        for name in self.host_names:
            if re.fullmatch(_HOST_NAME, name) is None:
                raise ValueError(
                    f"host_names: {name!r} must be a host name such as files.example.org, without a scheme or port"
                )
        for proxy in self.trusted_proxies:
            try:
                ipaddress.ip_network(proxy)
            except ValueError as error:
                raise ValueError(
                    f"trusted_proxies: {error}; use an IP address, or a network such as 10.0.0.0/8"
                ) from None

    def _describe_exposed_url(self) -> str | None:
        """Describe ``public_url`` for an error message, or return None if other machines cannot reach it."""
        host = urlsplit(self.public_url or "http://localhost").hostname or ""
        return None if names_this_machine(host) else f"public_url {self.public_url}"


class NodeConfig(PublicConfig):
    """Configuration of a node."""

    id: str
    """Name of this node. It must be the `id` of an entry in `members`. `raftfs node run --id` overrides it, so that
    members can share one file."""
    cluster_id: _Name
    """Name of the cluster. Connections from nodes of other clusters are rejected."""
    data_dir: _Path
    """Directory for the node's data, created if missing."""
    members: Annotated[_Members, Field(min_length=1, max_length=limits.MEMBERS_MAX)]
    """The members of the cluster, including this node."""
    client_listen: str | None = None
    """host:port on which the HTTP API listens, if it differs from the address that clients use. Default: the address in
    this member's `url`. `:port` means all IPv4 and IPv6 addresses."""
    peer_listen: str | None = None
    """host:port on which the peer port listens, if it differs from the address that other nodes use. Default: this
    member's `peer`. `:port` means all IPv4 and IPv6 addresses."""
    peer_tls: PeerTLS | None = None
    """Mutual TLS for the peer port (traffic between nodes)."""
    client_tls: ClientTLS | None = None
    """TLS for the client port (the HTTP API)."""
    auth: AuthConfig | None = None
    """Access control."""
    insecure: bool = False
    """Allow listening on and forwarding to non-loopback addresses without TLS and without `auth`."""
    times: RaftTimes = RaftTimes()
    """Raft heartbeat and election timing."""
    request_deadline_s: _Deadline = limits.REQUEST_DEADLINE_S_DEFAULT
    """Timeout for requests that do not set their own deadline."""
    chunk_grace_s: Annotated[float, Field(gt=0)] = CHUNK_GRACE_S_DEFAULT
    """Grace period before an unreferenced chunk is deleted. The longest value among the members applies to the whole
    cluster."""
    upload_expiry_s: Annotated[float, Field(gt=0)] = limits.UPLOAD_EXPIRY_S_DEFAULT
    """An unfinished upload is deleted after it has received no data for this long."""
    collect_period_s: Annotated[float, Field(gt=0)] = COLLECT_PERIOD_S_DEFAULT
    """Interval between garbage collection runs, which delete unreferenced chunks."""
    backfill_period_s: Annotated[float, Field(gt=0)] = limits.BACKFILL_PERIOD_S_DEFAULT
    """Interval between checks for chunks that are missing on this node."""
    backfill_mb_per_s: Annotated[float, Field(gt=0)] = BACKFILL_MB_PER_S_DEFAULT
    """Throughput limit for fetching missing chunks in the background, in MB/s."""
    chunk_memory_bytes: Annotated[int, Field(ge=0)] = CHUNK_MEMORY_BYTES_DEFAULT
    """Size of the memory cache for chunks that were read from other members and are not stored on this node."""
    scrub_mb_per_s: Annotated[float, Field(gt=0)] = limits.SCRUB_MB_PER_S_DEFAULT
    """Throughput limit for scrubbing (reading all data to detect corruption), in MB/s."""
    scrub_period_days: Annotated[float, Field(gt=0)] = limits.SCRUB_PERIOD_DAYS_DEFAULT
    """Interval between scrubs, which read all data to detect corruption."""
    journal_segment_bytes: Annotated[int, Field(ge=4096, le=2**30)] = limits.JOURNAL_SEGMENT_BYTES
    """Size of one Raft log segment file. On a disk smaller than 3 GiB, it is capped at 2% of the disk."""
    verify: Annotated[str, Field(pattern=r"^(always|once)$")] = "always"
    """When to verify a chunk's checksum: on every read (`always`), or only on the first (`once`), which is faster but
    can miss later corruption."""
    reserve_bytes: Annotated[int, Field(ge=0)] | None = None
    """Disk space held in reserve so that the node keeps working when the disk is full. Default: 5% of the disk, at most
    1 GiB."""
    journal_segments_kept: Annotated[int, Field(ge=2, le=1000)] = limits.JOURNAL_SEGMENTS_KEPT
    """Number of old Raft log segments to retain. A member that falls further behind receives a state snapshot
    instead."""
    auto_switch: bool = True
    """When this node is the leader, switch to a newer data format as soon as all members support it."""
    log_level: LogLevel = "INFO"
    """`DEBUG`, `INFO`, `WARNING` or `ERROR` (case-insensitive). If omitted, an embedded node uses the application's
    level."""
    formed_marker: _Path | None = None
    """A file outside `data_dir` that you create once the cluster has formed. If it exists at startup, a node without
    data never forms a new cluster, even if all members have lost their data; it waits to be added or replaced."""
    s3_url: str | None = None
    """URL at which clients reach the S3 gateways. The dashboard shows it beside a new S3 key, and `raftfs doctor`
    checks the certificate there. `raftfs node run --s3-url` overrides it."""
    s3_region: _Name | None = None
    """The `--region` of the S3 gateways, which the dashboard shows with `s3_url`."""
    backup_recipients: list[str] = []
    """Public keys from `raftfs backup keygen` or `age-keygen`. The node encrypts tokens, S3 keys, share links and
    bindings to them for `raftfs backup create`, which then needs only `reader:/`. Set the same keys on all nodes."""

    @field_validator("data_dir", mode="before")
    @classmethod
    def _require_local(cls, given: Any) -> Any:
        if isinstance(given, str):
            remote_spellings.require_local(given)
        return given

    @field_validator("backup_recipients")
    @classmethod
    def _check_recipients(cls, recipients: list[str]) -> list[str]:
        if not recipients:
            return []
        try:
            return [encryption.check_recipient(text) for text in recipients]
        except InvalidRequest as error:
            raise ValueError(error.detail) from None

    def _check(self) -> None:
        super()._check()
        ids = [member.id for member in self.members]
        peers = [member.peer for member in self.members]
        urls = [member.url for member in self.members]
        for key, values in (("id", ids), ("peer", peers), ("url", urls)):
            if len(set(values)) != len(values):
                raise ValueError(f"two members have the same {key}: {sorted(values)}")
        if self.id not in ids:
            raise ValueError(f"id {self.id!r} is not among the members {ids}")
        if self.s3_url is not None and re.fullmatch(_PUBLIC_URL, self.s3_url) is None:
            raise ValueError(f"s3_url {self.s3_url!r} is not a URL like https://s3.example.org")
        self._check_security()

    def _check_security(self) -> None:
        if self.auth is not None and not self.auth.root_tokens and self.client_tls is None:
            raise ValueError(
                "[auth] without [client_tls] requires root_tokens; otherwise no client could create the first token"
            )
        if not self.client_listen and self.client_address.startswith(":"):
            raise ValueError(f"url {self.me.url} of {self.id} has no host")
        https = self.me.url.startswith("https://")
        if self.client_tls is not None and not https:
            raise ValueError(f"url {self.me.url} of {self.id} must begin with https://, because [client_tls] is set")
        if self.client_tls is None and https and self.client_listen is None:
            raise ValueError(
                f"url {self.me.url} of {self.id} requires [client_tls] (or client_listen, if a reverse proxy "
                "terminates TLS)"
            )
        if self.insecure:
            return
        for member in self.members:
            if member.url.startswith("http://") and lacks_brackets(member.url):
                raise ValueError(f"url {member.url} of {member.id} {NEEDS_BRACKETS}")
        if self.peer_tls is None and not is_loopback(self.peer_address):
            raise ValueError(
                f"peer address {self.peer_address} is not loopback: set [peer_tls], or insecure = true if the network "
                "is private and trusted"
            )
        if self.client_tls is None and not is_loopback(self.client_address):
            raise ValueError(
                f"client address {self.client_address} is not loopback: set [client_tls], or insecure = true if the "
                "network is private and trusted"
            )
        if self.auth is None and (exposed := self._describe_exposed_address()) is not None:
            raise ValueError(
                f"{exposed} is not loopback, so any client that can reach it would have full access: add the line "
                "[auth] to require a token or a certificate, or set insecure = true if the network is private and "
                "trusted"
            )
        for member in self.members:
            _check_forwarding_url(member.url)

    def _describe_exposed_address(self) -> str | None:
        """Describe the address at which other machines reach the HTTP API or its proxy; None if they cannot."""
        if not is_loopback(self.client_address):
            return f"client address {self.client_address}"
        host = urlsplit(self.me.url).hostname or ""
        return self._describe_exposed_url() if names_this_machine(host) else f"url {self.me.url}"

    @property
    def me(self) -> MemberConfig:
        """This node's entry in ``members``."""
        return next(member for member in self.members if member.id == self.id)

    @property
    def is_marked_as_formed(self) -> bool:
        """Whether the file ``formed_marker`` exists. Raises ConfigError if that cannot be determined."""
        if self.formed_marker is None:
            return False
        try:
            self.formed_marker.lstat()  # a link to a volume that is not mounted counts, too
        except FileNotFoundError:
            return False
        except OSError as error:
            raise ConfigError(f"cannot check formed_marker {self.formed_marker}: {error.strerror}") from error
        return True

    @property
    def client_address(self) -> str:
        """The ``host:port`` on which the HTTP API listens."""
        return self.client_listen or _host_and_port(self.me.url)

    @property
    def peer_address(self) -> str:
        """The ``host:port`` on which the peer port listens."""
        return self.peer_listen or self.me.peer


class FrontendConfig(PublicConfig):
    """Configuration of a frontend."""

    listen: str
    """host:port on which the frontend listens. `:port` means all IPv4 and IPv6 addresses."""
    nodes: Annotated[list[str], Field(min_length=1)]
    """URLs of one or more nodes. The frontend discovers the leader through them."""
    tls: FrontendTLS | None = None
    """TLS for the `listen` address."""
    nodes_tls: NodesTLS | None = None
    """TLS for connections to the nodes."""
    requests_per_s: Annotated[int, Field(ge=0, le=limits.REQUESTS_PER_S_MAX)] = 0
    """Rate limit per client IP address, in requests per second; 0 means unlimited."""
    insecure: bool = False
    """Allow listening on and forwarding to non-loopback addresses without TLS, and forwarding to nodes without
    `auth`."""
    request_deadline_s: _Deadline = limits.REQUEST_DEADLINE_S_DEFAULT
    """Timeout for requests that do not set their own deadline."""
    log_level: LogLevel = "INFO"
    """`DEBUG`, `INFO`, `WARNING` or `ERROR` (case-insensitive)."""
    workers: Annotated[int, Field(ge=0, le=limits.WORKERS_MAX)] = 0
    """Number of worker processes of `raftfs frontend run`, whose `--workers` overrides it. 0 means `RAFTFS_WORKERS`, or
    else half of the available CPU cores, at most 8."""

    def _check(self) -> None:
        super()._check()
        for url in self.nodes:
            if not url.startswith(("http://", "https://")):
                raise ValueError(f"url {url!r} must start with http:// or https://")
        if self.insecure:
            return
        if not is_loopback(self.listen) and self.tls is None:
            raise ValueError(
                f"listen address {self.listen} is not loopback: set [tls], or insecure = true if the network is "
                "private and trusted"
            )
        for url in self.nodes:
            _check_forwarding_url(url)

    @property
    def guarded(self) -> bool:
        """True if other machines can reach this frontend. Then it forwards requests only to nodes with access control,
        which decide what each client may do."""
        return not self.insecure and (not is_loopback(self.listen) or self._describe_exposed_url() is not None)


def _check_public_url(url: str) -> None:
    """Raise ValueError if ``public_url`` is invalid, or if its path prefix could be mistaken for a route."""
    match = re.fullmatch(_PUBLIC_URL, url)
    if match is None or lacks_brackets(url) or urlsplit(url).port == 0:
        raise ValueError(f"public_url {url!r} is not a URL like https://files.example.org/store")
    segments = match[1].split("/")[1:]
    if segments[:1] and segments[0] in _ROUTES:
        raise ValueError(
            f"the path of public_url {url!r} cannot begin with /{segments[0]}: raftfs has a route of that name"
        )
    if {".", ".."} & set(segments):
        raise ValueError(f"the path of public_url {url!r} cannot contain '.' or '..'")


def _host_and_port(url: str) -> str:
    return url.split("://", 1)[1].split("/", 1)[0]


def _check_forwarding_url(url: str) -> None:
    """Raise ValueError if requests that are forwarded to ``url`` would cross a network without TLS."""
    if in_the_clear(url):
        raise ValueError(
            f"url {url} is not loopback: use https://, or insecure = true if the network is private and trusted"
        )


def _describe_misplaced_key(error: ValidationError, model: type[BaseModel]) -> str | None:
    """Return a message if a top-level key of ``model`` is inside a table, as is every line after a table header."""
    for detail in error.errors():
        table, *rest = detail["loc"] or [""]
        if detail["type"] == "extra_forbidden" and rest and rest[-1] in model.model_fields:
            header = f"[[{table}]]" if isinstance(rest[0], int) else f"[{table}]"
            return (
                f"{rest[-1]} comes after {header}, so TOML treats it as part of that table: move it above the first "
                "table header"
            )
    return None
