"""The cluster-wide settings, and the origins that may use the HTTP API."""

import re
from typing import Annotated, Final, Self

from pydantic import Field, model_validator

from raftfs import limits
from raftfs.models.base import _Request, _Response


class Settings(_Response):
    """The cluster-wide settings. A setting is null if the cluster's data format does not have it yet.

    - ``history_age_s``, ``history_versions``: overwritten and deleted versions are retained for this many seconds, up
      to this many versions per file.
    - ``snapshot_every_s``: the interval of scheduled snapshots in seconds; 0 turns them off.
    - ``snapshot_keep_s``: the lifetime of each scheduled snapshot in seconds, from 2 to 1,000 intervals.
    - ``snapshot_locked``: 1 if scheduled snapshots are locked, otherwise 0.
    - ``retention_days_max``: the longest period for which a version or a snapshot can be locked.
    - ``session_s``: how many seconds a session lasts after a sign-in.
    - ``personal_key_s``: how many seconds a personal key lasts after its owner's last sign-in; 0 allows no new keys.
    - ``ignore_public_acls``: 1 applies S3's ``IgnorePublicAcls`` to the whole cluster, whatever a bucket specifies.
    - ``allow_anonymous_writes``: 1 lets bucket policies allow uploads and deletions without credentials.
    - ``encrypted_storage``: 1 declares that all data directories are on encrypted storage, so that S3 accepts requests
      for ``AES256``. raftfs itself encrypts nothing. Standbys and backups do not get this setting.
    """

    history_age_s: int
    history_versions: int
    snapshot_every_s: int | None = None
    snapshot_keep_s: int | None = None
    snapshot_locked: int | None = None
    retention_days_max: int | None = None
    session_s: int | None = None
    personal_key_s: int | None = None
    ignore_public_acls: int | None = None
    allow_anonymous_writes: int | None = None
    encrypted_storage: int | None = None


class SettingsPatch(_Request):
    """A JSON merge patch (RFC 7396) of the cluster settings. A null value resets a setting to its default."""

    history_age_s: int | None = Field(default=None, ge=0, le=limits.HISTORY_AGE_S_MAX)
    history_versions: int | None = Field(default=None, ge=0, le=limits.HISTORY_VERSIONS_MAX)
    snapshot_every_s: int | None = Field(default=None, ge=0, le=limits.HISTORY_AGE_S_MAX)
    snapshot_keep_s: int | None = Field(default=None, ge=1, le=limits.HISTORY_AGE_S_MAX)
    snapshot_locked: int | None = Field(default=None, ge=0, le=1)
    retention_days_max: int | None = Field(default=None, ge=0, le=limits.RETENTION_DAYS_MAX)
    session_s: int | None = Field(default=None, ge=1, le=limits.SESSION_S_MAX)
    personal_key_s: int | None = Field(default=None, ge=0, le=limits.PERSONAL_KEY_S_MAX)
    ignore_public_acls: int | None = Field(default=None, ge=0, le=1)
    allow_anonymous_writes: int | None = Field(default=None, ge=0, le=1)
    encrypted_storage: int | None = Field(default=None, ge=0, le=1)


CORS_ORIGIN_PATTERN: Final = r"\*|[a-z][a-z0-9+.-]*://[A-Za-z0-9_.:*\[\]-]+"


class CorsOrigins(_Response):
    """The origins whose pages may use the HTTP API, and S3 buckets without CORS rules."""

    origins: list[str]


class CorsRequest(_Request):
    """The body of ``PUT /v1/cluster/cors``. An origin is ``*``, or a scheme and host with an optional port and at most
    one wildcard, such as ``https://*.example.org``."""

    origins: list[Annotated[str, Field(max_length=limits.CORS_ORIGIN_BYTES_MAX)]] = Field(
        max_length=limits.CORS_ORIGINS_MAX
    )

    @model_validator(mode="after")
    def _check_origins(self) -> Self:
        for origin in self.origins:
            if origin.count("*") > 1 or not re.fullmatch(CORS_ORIGIN_PATTERN, origin):
                raise ValueError(
                    f"{origin!r} is not an origin: use *, or a form such as https://app.example.org or "
                    "https://*.example.org, without a path or a final slash"
                )
        return self
