"""What a node needs to know about a bucket for every small request, cached until any bucket changes."""

from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

import msgspec
from blake3 import blake3

from raftfs.common.buckets import NULL_ID, MalformedSetting, Versioning, bucket_of, decode_versioning, is_bucket_path
from raftfs.common.disk.cached_reads import CachedReads
from raftfs.common.protocol.bucket_stamp import make_stamp
from raftfs.server.state import Reader
from raftfs.server.state.commands import Result, Stat
from raftfs.server.state.lifecycle.table import load_lifecycle
from raftfs.server.state.reads.access import read_cors_origins
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.standby import is_visible_revision_pinned
from raftfs.server.state.tables.settings import is_storage_declared_encrypted

_BUCKETS_MAX: Final = 10_000
_STAMP_BYTES: Final = 10


class BucketState(NamedTuple):
    """``stamp``: see ``protocol.headers.BUCKET_STAMP``; "" if there is no such bucket."""

    versioning: Versioning = Versioning()
    stamp: str = ""
    lifecycle_version: int = 0

    def with_version_id(self, stat: Stat) -> Stat:
        """Give a file the ID that clients see. A stored ID is shown even if the bucket has no versioning now, so that
        an export of an earlier revision has it after the bucket was renamed or deleted."""
        if stat.is_directory or stat.version_id not in ("", NULL_ID):
            return stat
        version_id = self.versioning.version_id(stat.version_id, stat.contents_revision)
        return stat if version_id == stat.version_id else msgspec.structs.replace(stat, version_id=version_id)


_NO_BUCKET: Final = BucketState()


def describe_directory(reader: Reader, directory: Stat) -> BucketState:
    """Return the state of a directory as a bucket."""
    try:
        versioning = decode_versioning(directory.metadata)
    except MalformedSetting:  # the files stay accessible; gateways read the setting themselves and report it
        versioning = Versioning()
    lifecycle = reader.run_query(load_lifecycle, directory.path)
    # The times tell a cluster that was restored from older disks, and repeats numbers, from the original.
    parts = directory.path, directory.inode, directory.revision, directory.modified_ms
    rules = None if lifecycle is None else (lifecycle.version, lifecycle.set_ms)
    digest = blake3(msgspec.msgpack.encode((parts, rules))).hexdigest(_STAMP_BYTES)
    default_origins = reader.run_query(read_cors_origins) if is_bucket_path(directory.path) else []
    is_encrypted = is_bucket_path(directory.path) and reader.run_query(is_storage_declared_encrypted)
    stamp = make_stamp(reader.applied_position().format, digest, default_origins, is_encrypted=is_encrypted)
    return BucketState(versioning, stamp, 0 if lifecycle is None else lifecycle.version)


def _load(reader: Reader, bucket: str) -> BucketState:
    directory = reader.run_query(stat_path, bucket)
    if directory is None or not directory.is_directory:
        return _NO_BUCKET
    return describe_directory(reader, directory)


def with_version_ids(reader: Reader, stats: Iterable[Stat]) -> list[Stat]:
    """Like ``BucketState.with_version_id``, for a page that was read in any thread."""
    states: dict[str | None, BucketState] = {None: _NO_BUCKET}
    shown = []
    for stat in stats:
        bucket = bucket_of(stat.path)
        if bucket is not None and bucket not in states:
            states[bucket] = _load(reader, bucket)
        shown.append(states[bucket].with_version_id(stat))
    return shown


class BucketCache:
    """For the event loop. ``buckets_version`` returns a number that changes after each commit that changed a bucket.

    ``reader`` must not be shared: a transaction that began before the number changed would cache an outdated state.
    """

    def __init__(self, reader: Reader, buckets_version: Callable[[], int]) -> None:
        self._reader = reader
        self._buckets_version = buckets_version
        self._cached_version = -1
        self._states: dict[str, BucketState] = {}

    def state_of(self, path: str) -> BucketState:
        """Return the state of the bucket at or above a normalized path."""
        # The version before the state, so that a commit in between invalidates what is cached below.
        version = self._buckets_version()
        if version != self._cached_version or len(self._states) >= _BUCKETS_MAX:
            self._states = {}
            self._cached_version = version
        bucket = bucket_of(path) or path
        state = self._states.get(bucket)
        if state is None:
            with self._reader.transaction():
                state = _load(self._reader, bucket)
                # A standby reveals hidden changes with a command that changes no bucket.
                if not self._reader.run_query(is_visible_revision_pinned):
                    self._states[bucket] = state
        return state

    def with_version_id(self, result: Result) -> Result:
        """Give the file in the result of a write the ID that clients see."""
        if result.stat is None:
            return result
        stat = self.state_of(result.stat.path).with_version_id(result.stat)
        return result if stat is result.stat else msgspec.structs.replace(result, stat=stat)

    def avoid_disk_waits(self, reads: CachedReads) -> None:
        self._reader.avoid_disk_waits(reads)

    def close(self) -> None:
        self._reader.close()
