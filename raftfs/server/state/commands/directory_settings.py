"""Commands that configure a bucket or set a directory's quota."""

from raftfs.common.buckets import BucketConfiguration
from raftfs.server.state.command_properties import BaseCommand, Changes, Space, Standby, Weight, declare
from raftfs.server.state.standby_markers import _ReplicationRecord


@declare(Weight.LIGHT, Space.NONE, Changes.CONFIGURATION, Standby.PROTECTS_ENTRY, since=6)
class ConfigureBucket(BaseCommand, frozen=True, tag="ConfigureBucket"):
    """Give the settings ``names`` of the bucket at ``path`` the ``values``; the others stay unchanged. Enabling
    versioning gives the bucket an unlimited history policy. ``if_match``: the expected revision of its directory."""

    path: str
    names: list[str]
    values: BucketConfiguration
    if_match: int | None = None


@declare(Weight.LIGHT, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=1)
class SetQuota(BaseCommand, frozen=True, tag="SetQuota"):
    """Limit the ``files`` and ``bytes`` below the directory ``path`` (None: no limit). Never deletes files. From
    format 6 on, a quota that is set also counts kept versions."""

    path: str
    files: int | None = None
    bytes: int | None = None


class Quota(_ReplicationRecord, frozen=True):
    """A directory's quota: the limits for its subtree (None: unlimited), and the usage in ``files`` and ``bytes``.
    ``kept_files`` and ``kept_bytes``: the kept versions. ``counts_kept``: the limits apply to the sum of both."""

    path: str
    files_max: int | None
    bytes_max: int | None
    files: int
    bytes: int
    kept_files: int = 0
    kept_bytes: int = 0
    counts_kept: bool = False
