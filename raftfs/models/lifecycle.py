"""The JSON objects of lifecycle rules. The conventions of ``raftfs.models`` apply to them, too."""

from typing import Annotated, Final

from pydantic import Field

from raftfs import limits
from raftfs.models.base import _Request, _Response, _Revision

LIFECYCLE_DATE_MS_MAX: Final = 253_402_214_400_000  # the last day of the year 9999

_AgeS = Annotated[int, Field(ge=1, le=limits.LIFECYCLE_AGE_S_MAX)]
_Bytes = Annotated[int, Field(ge=0, le=limits.QUOTA_BYTES_MAX)]


class LifecycleRule(_Request):
    """A lifecycle rule: a filter that selects files below a directory, and the ages at which they are deleted.

    - ``id``: a name that is unique among the directory's rules.
    - ``prefix``: the start of the file's path relative to the directory, such as ``app/`` or ``app/2026-``.
    - ``larger_than``, ``smaller_than``: exclusive bounds of the size.
    - ``tags``: S3 object tags, all of which the file must have.
    - ``expire_s``: delete files this long after they were written, moved here or restored. They stay in the history.
    - ``expire_at_ms``: from this time on, delete files of any age.
    - ``noncurrent_s``: permanently delete versions this long after they were replaced or deleted.
    - ``noncurrent_keep``: exempt this many of each file's newest noncurrent versions from ``noncurrent_s``.
    - ``expire_delete_markers``, ``abort_uploads_s``, ``s3_form``: stored for the S3 gateway, which returns them.
    """

    id: str = Field(min_length=1, max_length=limits.LIFECYCLE_ID_CHARS_MAX)
    enabled: bool = True
    prefix: str = Field(default="", max_length=limits.PATH_BYTES_MAX)
    larger_than: _Bytes | None = None
    smaller_than: _Bytes | None = None
    tags: dict[str, str] = Field(default_factory=dict)
    expire_s: _AgeS | None = None
    expire_at_ms: int | None = Field(default=None, ge=0, le=LIFECYCLE_DATE_MS_MAX)
    noncurrent_s: _AgeS | None = None
    noncurrent_keep: int = Field(default=0, ge=0, le=limits.HISTORY_VERSIONS_MAX)
    expire_delete_markers: bool | None = None
    abort_uploads_s: _AgeS | None = None
    s3_form: str = Field(default="", max_length=limits.LIFECYCLE_ID_CHARS_MAX)


class LifecycleRequest(_Request):
    """The body of ``PUT /v1/lifecycle/{path}``: all rules of the directory. ``if_version``: the ``version`` that the
    present rules must have."""

    rules: list[LifecycleRule] = Field(max_length=limits.LIFECYCLE_RULES_MAX)
    if_version: _Revision | None = None


class LifecyclePatch(_Request):
    """The body of ``PATCH /v1/lifecycle/{path}``, which pauses or resumes the rules of the directory."""

    paused: bool


class LifecyclePass(_Response):
    """A completed pass over a directory: the files that it expired, the noncurrent versions that it deleted, and the
    sizes of both. ``locked``: files and versions that were due, but are protected by object lock."""

    finished_ms: int
    files: int
    file_bytes: int
    versions: int
    version_bytes: int
    locked: int


class Lifecycle(_Response):
    """The lifecycle rules of a directory.

    - ``version``: changes whenever the rules do; 0 if there are none.
    - ``last_pass``: null until the first pass with these rules is complete.
    - ``overdue_s``: how late the next pass is, and so how long files may have outlived their rules. Normally 0.
    - ``paused``: the rules delete nothing until an administrator resumes them, as after a restore or an import.
    """

    path: str
    version: int
    rules: list[LifecycleRule]
    last_pass: LifecyclePass | None = None
    overdue_s: int = 0
    paused: bool = False


class LifecycleList(_Response):
    """One page of directories with rules, sorted by path. For the next page, pass ``next`` as ``after``."""

    directories: list[Lifecycle]
    next: str | None


class LifecyclePreviewRequest(_Request):
    """The body of ``POST /v1/lifecycle/{path}``: the rules to try, and the ``next`` value of the previous page.
    ``list_paths``: return every affected path of the page."""

    rules: list[LifecycleRule] = Field(max_length=limits.LIFECYCLE_RULES_MAX)
    after: str = Field(default="", max_length=2 * limits.PATH_BYTES_MAX)
    list_paths: bool | None = None


class LifecyclePreview(_Response):
    """The files and noncurrent versions that rules would delete now: their number, size and the first few of their
    paths. ``next``: null if the whole directory has been examined.

    With ``list_paths``, ``file_paths`` has all of these files, and ``version_paths`` all paths that would lose versions
    or delete markers.
    """

    files: int = 0
    file_bytes: int = 0
    versions: int = 0
    version_bytes: int = 0
    examples: list[str] = Field(default_factory=list)
    file_paths: list[str] = Field(default_factory=list)
    version_paths: list[str] = Field(default_factory=list)
    next: str | None = None
