"""The earlier backup whose segments a new one reuses."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from raftfs.copying.backup.archive.manifest import (
    BodyLine,
    CorruptSegment,
    Difference,
    ManifestReader,
    RecheckLine,
    SectionName,
    SegmentLine,
    SnapshotLine,
    chunks_of,
    expand_segments,
    read_segment,
)
from raftfs.copying.backup.archive.segments import read_changed_lines
from raftfs.copying.backup.archive.store import BackupDirectory
from raftfs.copying.backup.changed_paths import ChangedPaths


@dataclass(slots=True)
class SnapshotSection:
    """The entries in which a snapshot differs from the tree at the later revision ``base``."""

    base: int
    segments: list[SegmentLine] = field(default_factory=list)


class BaseBackup:
    """The outline of a backup in format 2. Methods block, and raise CorruptData and OSError."""

    def __init__(self, directory: BackupDirectory, name: str) -> None:
        self._directory = directory
        self.sections: dict[SectionName, list[SegmentLine]] = {"tree": [], "versions": [], "rechecks": []}
        self.snapshots: dict[int, SnapshotSection] = {}  # by revision
        with directory.open_manifest(name) as file:
            reader = ManifestReader(file, name)
            self.header = reader.header
            snapshot = SnapshotSection(0)
            for line in reader.outline():
                if isinstance(line, SnapshotLine):
                    snapshot = self.snapshots[line.revision] = SnapshotSection(line.base)
                elif isinstance(line, SegmentLine):
                    self.sections.get(line.section, snapshot.segments).append(line)

    def has_tree(self, revision: int) -> bool:
        return revision == self.header.revision or revision in self.snapshots

    def changed_lines(self, segments: list[SegmentLine], changed: ChangedPaths) -> Iterator[BodyLine]:
        return read_changed_lines(self._directory, segments, changed)

    def lines(self, segments: list[SegmentLine]) -> Iterator[BodyLine]:
        return expand_segments(self._directory.read_object, segments)

    def paths(self, segments: list[SegmentLine]) -> Iterator[str]:
        """Yield the paths in a snapshot's section, or in that of the rechecks."""
        return (line.path for line in self.lines(segments) if isinstance(line, Difference | RecheckLine))

    def drop_incomplete_snapshots(self) -> None:
        """Unless all snapshots have all their objects, use none. This reads their sections."""
        try:
            is_complete = all(self._has_objects(one.segments) for one in self.snapshots.values())
        except CorruptSegment:
            is_complete = False
        if not is_complete:
            self.snapshots.clear()

    def _has_objects(self, lines: Iterable[BodyLine]) -> bool:
        directory = self._directory
        for line in lines:
            if isinstance(line, SegmentLine):
                if not all(map(directory.has_intact_object, line.objects)):
                    return False
                if not self._has_objects(read_segment(directory.read_object, line)):
                    return False
            for chunk in chunks_of(line):
                if not directory.has_object(chunk.object_digest, None if chunk.bundle else chunk.length):
                    return False
        return True
