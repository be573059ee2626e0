"""Lists the versions in a backup and reads a single one, without a cluster."""

from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass

from blake3 import blake3

from raftfs.common import paths
from raftfs.common.buckets import NULL_ID, names_version
from raftfs.copying.backup.archive.chunk_reader import BackupChunkReader
from raftfs.copying.backup.archive.contents import BackupContents
from raftfs.copying.backup.archive.manifest import FileLine, VersionLine
from raftfs.copying.backup.archive.store import Source
from raftfs.copying.backup.arguments import check_source
from raftfs.errors import NotFound


@dataclass(frozen=True, slots=True)
class Version:
    """A version of a file in a backup, or a delete marker."""

    path: str
    """The path of the file. That of an S3 object is ``/BUCKET/KEY``."""
    version_id: str
    """The ID that S3 shows. Without versioning, it is "null" for the current file, and an old version has an ID that
    only backups know."""
    modified_ms: int
    """When the data was written or the marker was created, in milliseconds since the Unix epoch."""
    size: int
    is_current: bool
    is_marker: bool


def list_versions(source: Source, path: str, *, name: str | None = None) -> list[Version]:
    """Return the versions and delete markers at and below a path, sorted by path and then newest first. ``name``: the
    backup; the default is the newest. Blocks. Raises NotFound if it has none, and CorruptData."""
    check_source(source)
    path = paths.normalize(path)
    found: dict[str, list[Version]] = {}
    with closing(BackupContents(source, name)) as contents:
        for history in _iter_histories(contents, path):
            found[history[0].path] = [_describe(line) for line in reversed(history)]
        if not found:
            raise NotFound(f"backup {contents.info.name} has no files or versions at {path}")
    return [version for _, versions in sorted(found.items()) for version in versions]


def read_version(
    source: Source, path: str, version_id: str | None = None, *, name: str | None = None
) -> Iterator[bytes]:
    """Return the data of a version in pieces, each verified against its digest. Read them before you close ``source``.

    Without a ``version_id``, it reads the file that is current in the backup ``name``, by default the newest. With one,
    the default is the newest backup that has the version. Blocks. Raises NotFound, also for a delete marker, and
    CorruptData.
    """
    check_source(source)
    path = paths.normalize(path)
    names: list[str | None] = [name]
    if name is None and version_id is not None:
        names = [*reversed(source.names())] or names
    for candidate in names:
        with closing(BackupContents(source, candidate)) as contents:
            line = _find_version(contents, path, version_id)
        if line is None:
            continue
        if line.record.is_marker:
            raise NotFound(f"version {version_id} of {path} is a delete marker, which has no data")
        return map(BackupChunkReader(source).read, line.chunks)
    what = f"current file {path}" if version_id is None else f"version {version_id!r} of {path}"
    where = f"backup {contents.info.name} has no" if len(names) == 1 else f"none of the {len(names)} backups has a"
    raise NotFound(f"{where} {what}")


def _find_version(contents: BackupContents, path: str, version_id: str | None) -> VersionLine | None:
    lines = [line for history in _iter_histories(contents, path) if history[0].path == path for line in history]
    if version_id is None:
        return next((line for line in lines if line.record.is_current), None)
    exact = [line for line in lines if _id_of(line) == version_id]
    by_alias = [line for line in lines if names_version(version_id, _id_of(line))]
    return next(iter(exact or by_alias), None)


def _iter_histories(contents: BackupContents, top: str) -> Iterator[list[VersionLine]]:
    """Yield each current file, and then the histories that have more. These include their current files again."""
    for line in contents.entries():
        if isinstance(line, FileLine) and paths.is_inside(line.path, top):
            yield [line.as_version()]
    for history in contents.histories():
        if paths.is_inside(history[0].path, top):
            yield history


def _describe(line: VersionLine) -> Version:
    record = line.record
    return Version(record.path, _id_of(line), record.modified_ms, record.size, record.is_current, record.is_marker)


def _id_of(line: VersionLine) -> str:
    record = line.record
    if record.version_id:
        return record.version_id
    if record.is_current:
        return NULL_ID
    # Derived from the version alone, so that it is the same in every backup.
    identity = " ".join([str(record.is_marker), *(chunk.digest for chunk in line.chunks)])
    return f"{record.modified_ms}-{blake3(identity.encode()).hexdigest()[:8]}"
