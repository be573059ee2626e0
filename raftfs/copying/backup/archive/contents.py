"""One backup, validated and opened for reading, whatever its format."""

from collections import defaultdict
from collections.abc import Generator
from itertools import groupby

import msgspec
from pydantic import ValidationError

from raftfs.copying.backup.archive import format_1
from raftfs.copying.backup.archive.chunk_reader import BackupChunkReader
from raftfs.copying.backup.archive.manifest import (
    DirectoryLine,
    DocumentLine,
    EntryLine,
    FileLine,
    ManifestReader,
    RecheckLine,
    SnapshotLine,
    VersionLine,
)
from raftfs.copying.backup.archive.snapshot_trees import SnapshotTrees
from raftfs.copying.backup.archive.store import Source
from raftfs.copying.portable.configuration import decode_configuration
from raftfs.copying.portable.omissions import Omission, Omissions
from raftfs.errors import CorruptData, NotFound
from raftfs.models.configuration import Counters, SealedSecrets, SnapshotRecord


class BackupContents:
    """The backup ``name`` of a source, or the newest one. Creating it reads the whole manifest. All methods block, and
    raise NotFound, CorruptData, DataTooNew and OSError."""

    def __init__(self, source: Source, name: str | None) -> None:
        names = source.names()
        if not names:
            raise NotFound("no completed backup was found")
        self._source = source
        self._name = names[-1] if name is None else name
        self.chunks = BackupChunkReader(source)
        self.omissions = Omissions()
        """The backup's omissions, including the records that this release cannot read."""
        self.secrets: SealedSecrets | None = None
        self._has_versions = False
        with source.open_manifest(self._name) as file:
            reader = ManifestReader(file, self._name)
            self.header = reader.header
            self.snapshots = SnapshotTrees(self.header.revision)
            try:
                self._load(reader)
            except BaseException:
                self.close()
                raise
            self.info = reader.info()

    def _load(self, reader: ManifestReader) -> None:
        documents = defaultdict[str, list[str]](list)
        configured: list[DirectoryLine] = []
        snapshot_revision = None
        for item in reader.items(self._source.read_object):
            if isinstance(item, DocumentLine):
                documents[item.name].append(item.text)
            elif isinstance(item, VersionLine):
                self._has_versions = True
            elif isinstance(item, SnapshotLine):
                snapshot_revision = item.revision
                self.snapshots.bases[item.revision] = item.base
            elif isinstance(item, RecheckLine):
                continue
            elif snapshot_revision is not None:
                self.snapshots.add(snapshot_revision, [item])
            elif self.header.format == 1 and isinstance(item, DirectoryLine):
                if format_1.has_configuration(item):
                    configured.append(item)
            elif self.header.format == 1 and isinstance(item, FileLine):
                self._has_versions |= item.object_lock is not None
        if self.header.format == 1:
            self.configuration = format_1.build_configuration(configured, self.omissions)
        else:
            self._decode_documents({name: "".join(pieces) for name, pieces in documents.items()})

    def _decode_documents(self, documents: dict[str, str]) -> None:
        self.configuration = decode_configuration(documents.get("configuration", "").encode(), self.omissions)
        self.omissions.extend(decode_omissions(documents.get("omissions", ""), self._name))
        try:
            if "secrets" in documents:
                self.secrets = SealedSecrets.model_validate_json(documents["secrets"])
        except ValidationError:
            raise CorruptData(f"the manifest of backup {self._name} has an invalid document") from None

    @property
    def counters(self) -> Counters:
        """The highest revision and fencing token that the backed-up cluster is known to have used."""
        return self.configuration.counters or Counters(revision=self.header.revision)

    def snapshot_records(self) -> list[SnapshotRecord]:
        """Return the snapshots whose trees the backup has, oldest first."""
        revisions = {self.header.revision, *self.snapshots.bases}
        found = [one for one in self.configuration.snapshots or () if one.revision in revisions]
        return sorted(found, key=lambda one: one.revision)

    def entries(self, revision: int | None = None) -> Generator[EntryLine]:
        """Yield the directories and files of the current tree, or of the snapshot at ``revision``."""
        with self._source.open_manifest(self._name) as file:
            entries = ManifestReader(file, self._name).entries(self._source.read_object)
            if self.header.format == 1:
                entries = format_1.add_ids_and_etags(entries)
            yield from entries if revision is None else self.snapshots.entries(revision, entries)

    def histories(self) -> Generator[list[VersionLine]]:
        """Yield the lines of each path that has more than a current file without a lock, oldest first. In format 2, the
        paths are in byte order."""
        if not self._has_versions:
            return
        if self.header.format == 1:
            yield from ([line] for line in format_1.locked_files(self.entries()))
            return
        with self._source.open_manifest(self._name) as file:
            items = ManifestReader(file, self._name).items(self._source.read_object)
            lines = (item for item in items if isinstance(item, VersionLine))
            for _, history in groupby(lines, key=lambda line: line.path):
                yield list(history)

    def close(self) -> None:
        self.snapshots.close()


def decode_omissions(document: str, name: str) -> list[Omission]:
    """Raises CorruptData."""
    try:
        return msgspec.json.decode(document or "[]", type=list[Omission])
    except msgspec.MsgspecError:
        raise CorruptData(f"the manifest of backup {name} has an invalid document") from None
