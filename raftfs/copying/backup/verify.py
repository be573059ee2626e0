"""Verifies backups offline: reads all manifests and objects, and checks them against their digests."""

import sqlite3
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from dataclasses import dataclass, field
from typing import Literal

from blake3 import blake3

from raftfs.common.wording import plural
from raftfs.copying.backup.archive import manifest
from raftfs.copying.backup.archive.contents import decode_omissions
from raftfs.copying.backup.archive.manifest import BackupChunk, Info
from raftfs.copying.backup.archive.store import MARKER_FILE, Source, object_path
from raftfs.copying.backup.arguments import check_source
from raftfs.copying.backup.gaps import describe_missing
from raftfs.errors import CorruptData, NotFound


@dataclass(frozen=True, slots=True)
class Finding:
    """A problem found by ``verify``."""

    kind: Literal["missing", "damaged", "extra", "incomplete"]
    """"missing": a file that a backup requires does not exist. "damaged": data does not match its digest, or a manifest
    is incomplete. "extra": a file does not belong to any backup. "incomplete": the newest backup lacks something
    that its creator did not ask to leave out."""
    what: str
    """The affected file or backup."""
    detail: str
    """A human-readable description of the problem."""


@dataclass(slots=True)
class Report:
    """The result of ``verify``."""

    findings: list[Finding] = field(default_factory=list)
    """The problems found. Empty if all backups are intact, and the newest is complete."""
    notes: list[str] = field(default_factory=list)
    """Informational notes, such as one about an interrupted backup or an older incomplete one."""
    backups: list[Info] = field(default_factory=list)
    """The backups whose manifests are complete."""
    objects: int = 0
    """The number of objects (data files) read."""
    size: int = 0
    """The size of these objects in bytes."""


class ObjectReferences:
    """The objects and bundled chunks that manifests reference, in a temporary database that spills to disk."""

    def __init__(self) -> None:
        self._db = sqlite3.connect("")
        self._db.execute(
            "CREATE TABLE object (digest TEXT PRIMARY KEY, end INTEGER, path TEXT, seen INTEGER) WITHOUT ROWID"
        )
        self._db.execute(
            "CREATE TABLE part (bundle TEXT, at INTEGER, length INTEGER, digest TEXT, PRIMARY KEY (bundle, at, length))"
            " WITHOUT ROWID"
        )
        # Apart from ``object``, because a file in the store can have the same bytes as a segment.
        self._db.execute("CREATE TABLE visited_segment (digest TEXT PRIMARY KEY) WITHOUT ROWID")

    def add_manifest(self, source: Source, name: str) -> None:
        """Add all objects that a backup references. Segments that an earlier call has visited are not read again.
        Raises CorruptData, DataTooNew, OSError."""
        with source.open_manifest(name) as file:
            self._add_lines(source, manifest.ManifestReader(file, name).outline(), "", f"the manifest of backup {name}")

    def _add_lines(self, source: Source, lines: Iterable[manifest.BodyLine], path: str, user: str) -> None:
        """``path``: the file to which the first line belongs. ``user``: what to name as needing the segments."""
        for line in lines:
            if isinstance(line, manifest.SegmentLine):
                for digest in line.objects:
                    self._add_chunk(BackupChunk(digest, 0), user)
                if self._db.execute("INSERT OR IGNORE INTO visited_segment VALUES (?)", line.objects[:1]).rowcount:
                    self._add_lines(source, manifest.read_segment(source.read_object, line), line.first, user)
                path = line.last
            elif isinstance(line, manifest.FileLine | manifest.VersionLine):
                path = line.path
            for chunk in manifest.chunks_of(line):
                self._add_chunk(chunk, path)

    def _add_chunk(self, chunk: BackupChunk, path: str) -> None:
        self._db.execute(
            "INSERT INTO object VALUES (?, ?, ?, 0) ON CONFLICT (digest) DO UPDATE SET end = max(end, excluded.end)",
            (chunk.object_digest, chunk.offset + chunk.length, path),
        )
        if chunk.bundle:
            self._db.execute(
                "INSERT OR IGNORE INTO part VALUES (?, ?, ?, ?)",
                (chunk.bundle, chunk.offset, chunk.length, chunk.digest),
            )

    def mark_object_present(self, digest: str) -> tuple[int, str] | None:
        """Record that an object exists. Return (minimum size, path of a file that uses it), or None if unused."""
        row = self._db.execute("SELECT end, path FROM object WHERE digest = ?", (digest,)).fetchone()
        self._db.execute("UPDATE object SET seen = 1 WHERE digest = ?", (digest,))
        return None if row is None else (row[0], row[1])

    def chunks_in_bundle(self, bundle: str) -> Iterator[tuple[int, int, str]]:
        """Yield (offset, length, digest) for each referenced chunk in a bundle."""
        yield from self._db.execute("SELECT at, length, digest FROM part WHERE bundle = ?", (bundle,))

    def missing_objects(self) -> Iterator[tuple[str, str]]:
        """Yield (digest, path) for each referenced object for which ``mark_object_present`` was not called."""
        yield from self._db.execute("SELECT digest, path FROM object WHERE seen = 0")

    def is_referenced(self, digest: str) -> bool:
        return self._db.execute("SELECT 1 FROM object WHERE digest = ?", (digest,)).fetchone() is not None

    def close(self) -> None:
        self._db.close()


def verify(source: Source, moved: Callable[[int], object] | None = None) -> Report:
    """Read all backups in a source, check their integrity, and return a report. Blocks until done.

    ``moved`` is a progress callback, called with the number of bytes read so far. Unreferenced objects are not errors,
    because an interrupted backup leaves them behind. Raises DataTooNew, OSError.
    """
    check_source(source)
    report = Report(notes=list(source.notes()))
    with closing(ObjectReferences()) as references:
        names = source.names()
        if not names:
            report.findings.append(Finding("missing", "backups", "no completed backup was found"))
        for name in names:
            missing = _verify_manifest_into_report(source, name, references, report)
            if name == names[-1]:
                report.findings += [Finding("incomplete", f"backup {name}", line) for line in missing]
            else:  # as findings, they would keep a nightly job from ever pruning that backup
                report.notes += [f"backup {name} is incomplete; {line}" for line in missing]
        _verify_objects_into_report(source, references, report, moved)
        for digest, path in references.missing_objects():
            report.findings.append(Finding("missing", object_path(digest), f"required by {path}"))
        for what in source.strange():
            report.findings.append(Finding("extra", what, "not part of any backup"))
    return report


def _verify_manifest_into_report(
    source: Source, name: str, references: ObjectReferences, report: Report
) -> tuple[str, ...]:
    """Return what the backup lacks."""
    try:
        with source.open_manifest(name) as file:
            reader = manifest.ManifestReader(file, name)
            if reader.header.cluster_id != source.mark.cluster_id:
                raise CorruptData(
                    f"it belongs to cluster {reader.header.cluster_id}, but {MARKER_FILE} names cluster "
                    f"{source.mark.cluster_id}"
                )
            references.add_manifest(source, name)
            documents = (one for one in reader.lines(source.read_object) if isinstance(one, manifest.DocumentLine))
            omissions = decode_omissions("".join(one.text for one in documents if one.name == "omissions"), name)
            report.backups.append(reader.info())
    except CorruptData as error:
        report.findings.append(Finding("damaged", f"backup {name}", error.detail))
        return ()
    return describe_missing(omissions, "not included: ")


def _verify_objects_into_report(
    source: Source, references: ObjectReferences, report: Report, moved: Callable[[int], object] | None
) -> None:
    unused = 0
    for digest in source.objects():
        needed = references.mark_object_present(digest)
        unused += needed is None
        fault = _diagnose_object(source, digest, needed[0] if needed else 0, references, report)
        if fault:
            use = f"required by {needed[1]}" if needed else "not required by any backup"
            report.findings.append(Finding("damaged", object_path(digest), f"{fault}; {use}"))
        if moved is not None:
            moved(report.size)
    if unused:
        report.notes.append(
            f"an interrupted backup left {plural(unused, 'unreferenced object')}, which `prune` will remove"
        )


def _diagnose_object(source: Source, digest: str, end: int, references: ObjectReferences, report: Report) -> str | None:
    """Read an object and describe its corruption, or return None if it is intact. ``end`` is its minimum size."""
    try:
        data = source.read_object(digest)
    except (CorruptData, NotFound) as error:
        return error.detail
    report.objects += 1
    report.size += len(data)
    if blake3(data).hexdigest() != digest:
        return "its content does not match the digest in its name"
    if len(data) < end:
        return f"it has {len(data)} bytes, but {end} are required"
    for at, length, content in references.chunks_in_bundle(digest):
        if blake3(memoryview(data)[at : at + length]).hexdigest() != content:
            return f"bytes {at} to {at + length} do not match the checksum recorded in the backup"
    return None
