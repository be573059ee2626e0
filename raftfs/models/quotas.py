"""The quotas of directories."""

from pydantic import Field

from raftfs import limits
from raftfs.models.base import _Request, _Response


class QuotaRequest(_Request):
    """The body of ``PUT /v1/quotas/{path}``: the maximum number of files below the directory and their maximum total
    size in bytes. A null or omitted field means no limit.
    """

    files_max: int | None = Field(default=None, ge=0, le=limits.QUOTA_BYTES_MAX)
    bytes_max: int | None = Field(default=None, ge=0, le=limits.QUOTA_BYTES_MAX)


class Quota(_Response):
    """A directory's quota and current usage, in files and bytes.

    - ``files``, ``bytes``: the current files.
    - ``kept_files``, ``kept_bytes``: the old versions that history policies keep. Other old versions never count.
    - ``counts_kept``: the limits apply to the sum of both. If it is false, setting the quota again makes it true.
    - ``unfinished_bytes``: the data of unfinished uploads, which ``bytes_max`` bounds separately. Null without that
      limit, and in the description of a bucket.
    """

    path: str
    files: int
    bytes: int
    files_max: int | None
    bytes_max: int | None
    kept_files: int = 0
    kept_bytes: int = 0
    counts_kept: bool = False
    unfinished_bytes: int | None = None

    @property
    def counted_files(self) -> int:
        """The number of files that ``files_max`` applies to."""
        return self.files + (self.kept_files if self.counts_kept else 0)

    @property
    def counted_bytes(self) -> int:
        """The size that ``bytes_max`` applies to."""
        return self.bytes + (self.kept_bytes if self.counts_kept else 0)


class QuotaList(_Response):
    """One page of quotas, sorted by path. To get the next page, pass ``next`` as the ``after`` parameter."""

    quotas: list[Quota]
    next: str | None
