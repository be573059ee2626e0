"""The JSON objects of object lock. The rules of ``raftfs.models`` apply to them, too."""

from typing import Self

from pydantic import Field, model_validator

from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.models.base import _FileRevision, _Page, _Request, _Response
from raftfs.models.files import ObjectLock, RetentionMode, _Retention


class ObjectLockConfigRequest(_Request):
    """The body of ``PUT /v1/object-lock/{path}``: the default retention of new versions, which is a ``mode`` with
    either ``days`` or ``years``. An empty object means that there is no default retention.
    """

    mode: RetentionMode | None = None
    days: int | None = Field(default=None, ge=1, lt=2**31)
    years: int | None = Field(default=None, ge=1, lt=2**31)

    @model_validator(mode="after")
    def _check_period(self) -> Self:
        if [self.days, self.years].count(None) != (2 if self.mode is None else 1):
            raise ValueError("a default retention needs a mode and exactly one of days and years")
        return self


class ObjectLockConfig(_Response):
    """A directory in which object lock is enabled. ``mode`` and either ``days`` or ``years`` are the default retention
    of new versions; they are null if there is none.
    """

    path: str
    mode: RetentionMode | None = None
    days: int | None = None
    years: int | None = None


class ObjectLockConfigList(_Response):
    """The directories in which object lock is enabled, sorted by path."""

    directories: list[ObjectLockConfig]


class RetentionRequest(_Retention):
    """The body of ``POST /v1/retention``, which sets the retention of one version of the file at ``path``.

    - ``revision``: the revision of the version; null selects the current version.
    - ``mode``, ``retain_until_ms``: the new retention. Omit both to remove the retention.
    - ``bypass_governance``: permits shortening or removing a retention in governance mode, or changing its mode.
      Requires the admin role for the directory in which object lock is enabled.
    """

    path: str
    revision: _FileRevision | None = None
    bypass_governance: bool = False


class LegalHoldRequest(_Request):
    """The body of ``POST /v1/legal-hold``, which places or removes the legal hold on one version of the file at
    ``path``. ``revision`` is the revision of the version; null selects the current version. Removing a legal hold
    requires the admin role for the directory in which object lock is enabled.
    """

    path: str
    legal_hold: bool
    revision: _FileRevision | None = None


class LockedVersion(_Response):
    """A version of a file that has a retention or a legal hold. ``revision`` identifies the version, and ``at`` is the
    revision to request in order to read it."""

    path: str
    revision: FileRevision
    at: StoreRevision
    size: int
    modified_ms: int
    object_lock: ObjectLock


class LockedVersionList(_Page[LockedVersion]):
    """One page of locked versions, sorted by path. To get the next page, pass ``next`` as the ``cursor`` parameter."""

    __items_field__ = "versions"
    versions: list[LockedVersion]
    next: str | None
