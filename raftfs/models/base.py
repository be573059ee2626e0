"""The base classes of requests and responses, the field types that they share, and the body of an error."""

from __future__ import annotations

from typing import Annotated, Final, Literal

from pydantic import BaseModel, ConfigDict, Field

from raftfs import limits
from raftfs.common.revisions import FileRevision, StoreRevision

Consistency = Literal["linearizable", "bounded", "stale"]

REVISION_MAX: Final = limits.REVISIONS_MAX
_Revision = Annotated[int, Field(ge=0, le=REVISION_MAX)]
_FileRevision = Annotated[FileRevision, Field(ge=0, le=REVISION_MAX)]
_StoreRevision = Annotated[StoreRevision, Field(ge=0, le=REVISION_MAX)]
_VersionId = Annotated[str, Field(pattern=rf"^[!-~]{{1,{limits.VERSION_ID_CHARACTERS_MAX}}}$")]
_Seconds = Annotated[float, Field(gt=0, le=limits.CLOCK_MS_MAX / 1000, allow_inf_nan=False)]


class _Response(BaseModel):
    """The base of objects that a server sends. Unknown fields are ignored, as newer servers may add some."""

    model_config = ConfigDict(extra="ignore", defer_build=True)


class _Request(BaseModel):
    """The base of objects that a client sends. Unknown fields are rejected."""

    model_config = ConfigDict(extra="forbid", populate_by_name=True, defer_build=True)


class Problem(_Response):
    """An error in the RFC 9457 problem details format. ``code`` is a stable identifier that programs can rely on. For a
    write, ``outcome`` says whether the write may have been applied.
    """

    type: str
    title: str
    status: int
    detail: str
    code: str
    outcome: Literal["applied", "not_applied", "unknown"] | None = None
