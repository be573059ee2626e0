"""A generator for every command, which aims it at locked and kept versions, their contents and their directories.

Commands that clients can send get hostile arguments. Those that only a leader proposes preserve the bytes of files, as
a leader does, but are chosen without regard to object lock. ``RetentionChecker`` and ``VersionChecker`` judge the
results.
"""

import random
from collections.abc import Callable, Generator, Iterator
from typing import Any, Final, get_args

from msgspec.structs import replace

from raftfs.common import buckets
from raftfs.common.disk.file_attributes import MOUNT_MARK
from raftfs.common.revisions import FileRevision
from raftfs.compatibility.formats import Since
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.server.chunks import hash_chunk
from raftfs.server.state import Reader
from raftfs.server.state import commands as c
from raftfs.server.state.access.tokens import find_token
from raftfs.server.state.bucket_history import iter_old_versions, list_bucket_spans
from raftfs.server.state.chunks.uploads import find_upload
from raftfs.server.state.erasure.remnants import find_next_erasure_batch
from raftfs.server.state.files.snapshots import load_snapshots
from raftfs.server.state.lease_claims import Claim
from raftfs.server.state.lifecycle.table import lifecycle_version
from raftfs.server.state.lifecycle_records import LifecycleRule, PassTotals
from raftfs.server.state.locking.leases import list_leases
from raftfs.server.state.object_lock_records import DefaultRetention, ObjectLock, Retention, RetentionMode
from raftfs.server.state.queries.history_gaps import find_history_gaps
from raftfs.server.state.reads.access import read_bindings
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.history import list_path_history
from raftfs.server.state.reads.standby import read_standby_marker
from raftfs.server.state.standby_markers import (
    DirectoryTimestamps,
    EntryTimestamps,
    Lag,
    StandbyMarker,
    StandbyMarkerChange,
)
from raftfs.server.state.tables.patches import read_content
from raftfs.server.state.tables.pieces import content_size
from raftfs.server.state.version_tables.locked_versions import (
    find_object_lock_configuration,
    load_object_lock_configurations,
)
from raftfs.server.state.version_tables.read_holds import load_read_holds
from tests.fault_injection.simulation.checks.retention import RetentionChecker, never_accepted

Script = Iterator[c.Command]
"""Commands that depend on each other. Apply each one before requesting the next."""

_LOCKED: Final = ("/b", "/p/q")
_BUCKETS: Final = ("/b", "/p", "/out", "/out")
_DIRECTORIES: Final = (*_LOCKED, "/p", "/b/d", "/b/e", "/p/q/d", "/out", "/out/d")
_FILES: Final = ("/b/f", "/b/f", "/b/g", "/b/d/f", "/b/e/f", "/b/d", "/p/q/f", "/p/q/d/f", "/out/f", "/out/d/f")
_MODES: Final[tuple[RetentionMode, ...]] = ("governance", "compliance")
_GRANTS: Final = (("admin", "/"), ("admin", "/b"), ("admin", "/b/d"), ("writer", "/"), ("reader", "/"))
_POLICY_RULES: Final = (("delete", "/"), ("get,put,wildcard", "/a"), ("writer", "/${aws:username}"))
_MEMBERS: Final = ["n1", "n2", "n3"]


class CommandSource:
    """Draws arguments from the state that ``checker`` follows. Lifetimes are small multiples of ``unit_ms``."""

    def __init__(self, checker: RetentionChecker, rng: random.Random, unit_ms: int, now_ms: Callable[[], int]) -> None:
        self.checker, self.rng, self.unit_ms, self.now_ms = checker, rng, unit_ms, now_ms
        self.chunks: dict[bytes, bytes] = {}  # the bytes of the chunks that the commands refer to
        self.session = 0  # the id of the token that sends the next command, if the script needs a certain one
        # As with faults, each seed neglects some commands and favors others.
        self._weights = [_WEIGHTS.get(kind, 1) * rng.choice((0.1, 1, 1, 3)) for kind in GENERATORS]

    @property
    def reader(self) -> Reader:
        return self.checker.reader

    def next_script(self) -> Script:
        if self.reader.applied_position().format < FORMAT_VERSION:
            kind: type = self.pick(c.SwitchFormat, c.CommitFile, c.CommitFile, c.Forget, c.Remove, c.SetMetadata)
        elif not self.reader.run_query(load_object_lock_configurations) and self.often():
            kind = c.ConfigureObjectLock
        elif not self.often():
            kind = self.pick(*[one for one in GENERATORS if never_accepted(one, self.checker.counts)] or GENERATORS)
        else:
            (kind,) = self.rng.choices([*GENERATORS], self._weights)
        return self.script_for(kind)

    def script_for(self, kind: type) -> Script:
        generated = GENERATORS[kind](self)
        return generated if isinstance(generated, Iterator) else iter([generated])

    def token(self) -> int:
        session, self.session = self.session, 0
        return session or self.pick(0, self.pick(*(token for (token,) in self.rows("SELECT id FROM token")), 0))

    def pick[T](self, *choices: T) -> T:
        return self.rng.choice(choices)

    def often(self) -> bool:
        return self.rng.random() < 0.8

    def rarely[T](self, value: T) -> T | None:
        return None if self.often() else value

    def name(self) -> str:
        return self.pick("x", "y", "z")

    def data(self) -> bytes:
        return self.rng.randbytes(self.rng.randint(2, 6)).hex().encode()

    def chunk(self, data: bytes) -> c.ChunkRef:
        self.chunks[digest := hash_chunk(data)] = data
        return c.ChunkRef(digest, len(data))

    def duration_ms(self) -> int:
        return self.unit_ms * self.pick(1, 3, 10, 30)

    def file(self) -> str:
        return self.pick(*_FILES)

    def directory(self) -> str:
        return self.pick(*_DIRECTORIES)

    def two_paths(self) -> tuple[str, str]:
        return self.pick(
            (self.stat().path, self.file()), (self.stat().path, self.file()), (self.directory(), self.directory())
        )

    def stat(self) -> c.Stat:
        return self.rng.choice(
            [*self.checker.files.values()] or [c.Stat(self.file(), False, 0, 1, FileRevision(1), 0, 0)]
        )

    def if_match(self, path: str) -> int | None:
        return self.rarely(stat.revision if (stat := self.checker.files.get(path)) else None)

    def history(self, path: str) -> list[int]:
        """Return the revisions of a path's versions and deletions, newest first."""
        page = self.reader.run_query(list_path_history, path, limit=30)
        found = [*(one.stat.revision for one in page.entries), *(one.revision for one in page.removals)]
        return sorted(found, reverse=True) or [1]

    def version(self) -> tuple[str, int | None]:
        return (path := self.file()), self.pick(None, self.pick(*self.history(path)))

    def version_id(self, path: str) -> str:
        """Return the ID of one of a path's versions and delete markers, or its decimal alias."""
        page = self.reader.run_query(list_path_history, path, limit=30)
        ids = [one.stat.version_id or str(one.stat.revision) for one in page.entries]
        ids += [one.version_id or str(one.revision) for one in page.removals]
        if ids and self.often():
            return self.pick(*ids)
        return self.pick(buckets.NULL_ID, str(self.pick(*self.history(path))))

    def file_with_versions(self) -> str:
        if self.reader.applied_position().format < Since.KEPT_VERSIONS:
            return self.file()
        kept = [str(path) for (path,) in self.rows("SELECT path FROM kept_version ORDER BY id")]
        return self.pick(self.file(), *kept)

    def is_new_option_set(self) -> bool:
        """Draw a flag that an earlier format would reject."""
        return self.reader.applied_position().format == FORMAT_VERSION and not self.often()

    def retention(self) -> Retention:
        return Retention(self.pick(*_MODES), self.reader.clock_ms() + self.duration_ms())

    def lock(self, path: str) -> ObjectLock | None:
        lock = ObjectLock(self.retention() if self.often() else None, legal_hold=not self.often())
        return self.pick(None, lock) if self.reader.run_query(find_object_lock_configuration, path) else None

    def claim(self) -> Claim:
        leases = self.reader.run_query(list_leases, self.reader.clock_ms())
        return self.pick(*[Claim(one.name, one.token) for one in leases] or [Claim("/x", 1)])

    def rows(self, query: str) -> list[Any]:
        return self.reader.run_query(lambda db: db.execute(query).fetchall())

    def new_file(self, size: int, data: bytes | None = None, upload: int | None = None) -> c.CommitFile:
        path, metadata = self.file(), {self.pick("key", "mtime"): self.name()}
        if "mtime" in metadata:  # as from a mount; two marks let the saves of two open files interleave
            metadata[MOUNT_MARK] = str(size % 2)
        return c.CommitFile(
            path,
            size,
            data,
            upload,
            f"text/{self.name()}",
            metadata,
            self.if_match(path),
            if_absent=self.rng.random() < 0.1,
            parents=True,
            lock=self.lock(path),
            public=self.is_new_option_set(),
            in_place=self.is_new_option_set(),
            private=self.is_new_option_set(),
            imported=self.imported(path) if self.is_new_option_set() else None,
            as_key=self.is_new_option_set(),
        )

    def past_ms(self) -> int:
        return max(0, self.reader.clock_ms() - self.pick(0, self.duration_ms()))

    def position(self, path: str) -> int:
        """Return a position at or next to one that the path's history has."""
        page = self.reader.run_query(list_path_history, path, limit=30)
        taken = [*(one.since for one in page.entries), *(one.position or one.revision for one in page.removals)]
        return max(1, self.pick(*taken or [self.reader.revision()]) - self.pick(-1, 0, 1, 1, 2, 5))

    def imported(self, path: str) -> c.Imported:
        position = self.position(path) if self.often() else 0
        return c.Imported(self.past_ms(), self.past_ms(), position, self.past_ms(), removed=not self.often())

    def upload(self, *chunks: bytes) -> Generator[c.Command, None, int]:
        """Upload some chunks, and return the id of the upload."""
        name, path, offset = self.rng.randbytes(8).hex(), self.file(), 0
        yield c.UploadBegin(path, self.duration_ms(), name, self.rarely(c.UploadPlan(1, "a/b", lock=self.lock(path))))
        if (upload := self.reader.run_query(find_upload, name)) is None:
            return 0
        for data in chunks:
            yield c.UploadChunk(upload.id, offset, self.chunk(data), _MEMBERS)
            offset += len(data)
        return upload.id


def _inline_write(s: CommandSource) -> c.CommitFile:
    source = s.stat()
    file = s.new_file(len(data := s.data()), data)
    return file if s.often() else replace(file, sources=[c.SourceFile(source.path, source.revision)])


def _import_versions(s: CommandSource) -> Script:
    """Insert several versions into one history, which mostly succeeds."""
    path = s.pick(s.stat().path, s.file_with_versions())
    for _ in range(s.rng.randint(1, 3)):
        data = s.data()
        file = c.CommitFile(path, len(data), data, parents=True, lock=s.lock(path), imported=s.imported(path))
        yield c.Transaction([], [file], version_ids=_supplied_ids(s, 1))


def _commit_file(s: CommandSource) -> Script:
    if s.is_new_option_set():
        yield from _import_versions(s)
    elif s.is_new_option_set():
        yield replace(_inline_write(s), condition=_object_condition(s))
    elif s.often():
        yield _inline_write(s)
    else:
        chunks = s.data(), s.pick(s.data(), b"a chunk that files share")
        yield s.new_file(sum(map(len, chunks)), upload=(yield from s.upload(*chunks)))


def _object_condition(s: CommandSource) -> c.ObjectCondition:
    etag = f"{s.stat().contents_revision:032x}-0"
    return c.ObjectCondition(["*" if s.often() else etag], s.rarely([etag]))


def _copy_version(s: CommandSource) -> c.CopyVersion:
    stat = s.stat()
    path = s.file_with_versions()
    current = c.CopySource(stat.path, revision=s.rarely(stat.revision), condition=s.rarely(_object_condition(s)))
    named = c.CopySource(path, s.version_id(path), must_be_current=not s.often())
    return c.CopyVersion(s.new_file(0), s.pick(current, named), s.pick(False, True), s.pick(False, True))


def _complete_multipart(s: CommandSource) -> Script:
    multipart_id = s.rng.randbytes(8).hex()
    data = s.data()
    file = s.new_file(len(data), upload=(yield from s.upload(data)))
    for name in (f"s3u-{multipart_id}", f"s3b-{multipart_id}-1"):
        yield c.UploadBegin(s.rarely(s.file()) or file.path, s.duration_ms(), name)
    yield c.CompleteMultipart(file, multipart_id)


def _inline_append(s: CommandSource) -> c.Append:
    path, data = s.pick(s.file(), s.stat().path), s.data()
    offset = s.rarely(stat.size if (stat := s.checker.files.get(path)) else 0)
    return c.Append(path, len(data), data, None, offset, s.if_match(path), s.often(), "a/b", True, s.lock(path))


def _append(s: CommandSource) -> Script:
    command = _inline_append(s)
    yield command if s.often() else replace(command, data=None, upload=(yield from s.upload(command.data or b"")))


def _patch_file(s: CommandSource) -> c.PatchFile:
    source, data = s.stat(), s.data()
    offset = s.rng.randint(0, source.size)
    file = s.new_file(max(offset + len(data), s.pick(0, source.size)))
    return c.PatchFile(replace(file, sources=[c.SourceFile(source.path, source.revision)]), [c.Patch(offset, data)])


def _remove(s: CommandSource) -> c.Remove:
    path = s.two_paths()[0]
    unchanged_since = s.pick(0, s.reader.revision()) if s.is_new_option_set() else None
    return c.Remove(path, s.rarely("file") or "any", s.often(), s.if_match(path), unchanged_since)


def _rename(s: CommandSource) -> c.Rename:
    source, target = s.two_paths()
    return c.Rename(source, target, s.often(), s.often(), s.if_match(source), s.is_new_option_set())


def _copy(s: CommandSource) -> c.Copy:
    source, target = s.two_paths()
    return c.Copy(source, target, s.often(), s.often(), s.if_match(source), s.lock(target), s.is_new_option_set())


def _set_metadata(s: CommandSource) -> c.SetMetadata:
    if s.reader.applied_position().format < Since.BUCKETS or not s.often():  # as a gateway of release 0.2.0 does
        versioning = buckets.Versioning().switched(s.pick("Enabled", "Suspended"), s.reader.revision())
        return c.SetMetadata(s.pick(*_BUCKETS), versioning.encode())
    path, key = s.two_paths()[0], s.pick("key", "mtime", "s3:tags", "s3:versioning", "added")
    return c.SetMetadata(path, {key: s.pick(None, s.name(), s.name())}, s.rarely("a/c"), s.if_match(path))


def _configure_bucket(s: CommandSource) -> c.ConfigureBucket:
    path = s.pick(*_BUCKETS) if s.often() else s.directory()
    values = buckets.BucketConfiguration(
        versioning=s.pick("Enabled", "Enabled", "Suspended", None),
        cors=s.rarely([buckets.CorsRule(origins=["*"], methods=["GET"])]),
        tags=s.pick(None, {"team": s.name()}),
        public_access_block=s.rarely(buckets.PublicAccessBlock(ignore_public_acls=s.often())),
        expendable_history=True,
    )
    names = s.pick(["versioning"], ["versioning"], ["tags"], [*buckets.SETTING_KEYS])
    directory = s.reader.run_query(stat_path, path)
    return c.ConfigureBucket(path, names, values, s.rarely(directory.revision if directory else None))


def _set_public(s: CommandSource) -> c.SetPublic:
    if s.often():
        path = s.two_paths()[0]
        return c.SetPublic(path, s.often(), s.if_match(path))
    path = s.file_with_versions()
    return c.SetPublic(path, not s.often(), version_id=s.version_id(path))


def _tag_version(s: CommandSource) -> c.TagVersion:
    path = s.file_with_versions()
    return c.TagVersion(path, s.version_id(path), s.pick(None, s.name()))


def _set_history_policy(s: CommandSource) -> c.SetHistoryPolicy:
    limited = c.HistoryPolicy(s.pick(None, 0, s.duration_ms() // 1000), s.pick(None, 0, 1, 3))
    return c.SetHistoryPolicy(s.pick("/", s.directory(), s.directory()), s.pick(None, limited, c.HistoryPolicy()))


def _undelete(s: CommandSource) -> c.Undelete:
    path, target = s.pick((s.file(), s.file()), s.two_paths())
    revision = s.pick(
        None, s.pick(*s.history(path)), s.reader.revision() - s.rng.randint(0, min(200, s.reader.revision()))
    )
    if_removed_by = s.rarely(s.reader.revision())
    return c.Undelete(path, revision, s.pick(None, target), s.often(), s.often(), if_removed_by)


def _make_directory(s: CommandSource) -> c.MakeDirectory:
    return c.MakeDirectory(s.directory(), s.often(), s.often())


def _configure_lock(s: CommandSource) -> c.ConfigureObjectLock:
    path = s.pick(*_LOCKED) if s.rng.random() < 0.95 else s.pick("/p", "/b/d")
    return c.ConfigureObjectLock(path, DefaultRetention(s.pick(*_MODES), days=1) if s.often() else None)


def _enable_lock(s: CommandSource) -> Script:
    command = _configure_lock(s)
    yield from (c.MakeDirectory(command.path, parents=True, exist_ok=True), command)


def _import_marker(s: CommandSource) -> c.ImportDeleteMarker:
    path = s.file_with_versions()
    return c.ImportDeleteMarker(path, s.position(path), s.past_ms())


def _import_removal(s: CommandSource) -> c.ImportRemoval:
    path = s.two_paths()[0]
    return c.ImportRemoval(path, s.if_match(path))


def _import_directory(s: CommandSource) -> c.ImportDirectory:
    metadata = s.pick({}, {"key": s.name()}, {buckets.VERSIONING_KEY: "Suspended"})
    path = s.pick("/", s.file(), *_DIRECTORIES)
    return c.ImportDirectory(path, s.past_ms(), s.past_ms(), metadata, not s.often(), s.pick(0, s.past_ms()))


def _amend_version(s: CommandSource) -> c.AmendVersion:
    path = s.file_with_versions()
    revision = s.pick(*s.history(path))
    attributes = c.VersionAttributes(f"text/{s.name()}", {s.pick("key", "s3:tags"): s.name()}, not s.often())
    for one in s.reader.run_query(list_path_history, path, limit=30).entries:
        if one.stat.revision == revision and s.often():  # a change that a lock allows
            metadata = one.stat.metadata | {"s3:tags": s.name()}
            attributes = replace(attributes, content_type=one.stat.content_type or "a/b", metadata=metadata)
    position = s.pick(0, s.position(path))
    return c.AmendVersion(path, revision, position, s.rarely(s.past_ms()), s.rarely(attributes), s.lock(path))


OPERATION_GENERATORS: Final[dict[type, Callable[[CommandSource], c.Operation]]] = {
    c.CommitFile: _inline_write,
    c.Append: _inline_append,
    c.PatchFile: _patch_file,
    c.Remove: _remove,
    c.Rename: _rename,
    c.Copy: _copy,
    c.SetMetadata: _set_metadata,
    c.Undelete: _undelete,
    c.MakeDirectory: _make_directory,
    c.ConfigureObjectLock: _configure_lock,
    c.ConfigureBucket: _configure_bucket,
    c.SetPublic: _set_public,
    c.AmendVersion: _amend_version,
    c.ImportDeleteMarker: _import_marker,
    c.ImportRemoval: _import_removal,
    c.ImportDirectory: _import_directory,
}


def _transaction(s: CommandSource) -> c.Transaction:
    """Return a transaction whose operations often concern one file, and which may be rolled back at its end."""
    operations = [s.pick(*OPERATION_GENERATORS.values())(s) for _ in range(s.rng.randint(1, 3))]
    if isinstance(first := operations[0], c.CommitFile | c.Append | c.Remove):
        there, back = c.Rename(first.path, other := s.file(), True, True), c.Rename(other, first.path, True, True)
        operations[1:] = s.pick(operations[1:], [there], [there, back], [c.Undelete(first.path, replace=True)])
    if not s.often():
        operations.append(c.Remove("/missing"))
    authors = [c.Author("token", "given"), None, c.Author("person", "given", "sso", "1")][: len(operations)]
    is_given = len(operations) in (2, 3) and s.reader.applied_position().format >= Since.AUTHORS
    transaction = c.Transaction([], operations, authors=authors if is_given else [])
    if s.is_new_option_set():
        transaction = replace(transaction, version_ids=_supplied_ids(s, len(operations)))
    if s.is_new_option_set():
        transaction = replace(transaction, revision_floor=s.reader.revision() + s.pick(0, 5))
    if s.is_new_option_set():
        since = max(0, s.reader.revision() - s.pick(0, 1, 10))
        transaction = replace(transaction, conditions=[c.Condition(s.directory(), unchanged_since=since)])
    return transaction


def _supplied_ids(s: CommandSource, count: int) -> list[str]:
    return [s.pick("", buckets.NULL_ID, f"imported-{s.rng.randbytes(8).hex()}") for _ in range(count)]


def replicate(s: CommandSource, *, is_last: bool) -> c.Transaction:
    """Return a replicator's transaction. The last one promotes the standby."""
    stored, operations = s.reader.run_query(read_standby_marker), [] if is_last else _transaction(s).operations
    marker = StandbyMarker("source", [s.directory()], s.reader.revision() + s.pick(0, 3), is_promoted=is_last)
    if s.reader.applied_position().format >= Since.KEPT_VERSIONS:
        marker = replace(marker, paths=[s.pick("/", *marker.paths)], version_cursor=s.pick(None, "0-0"))
    dates = [EntryTimestamps(number, 1, s.pick(2, s.now_ms())) for number in range(len(operations))]
    is_hidden = not is_last and s.pick(False, True)
    change = StandbyMarkerChange(stored.version if stored else 0, marker, is_hidden, None, dates)
    if s.is_new_option_set():
        change = replace(change, directories=[DirectoryTimestamps(s.directory(), 1, 2, s.pick(0, s.now_ms()))])
    version_ids = _supplied_ids(s, len(operations)) if s.is_new_option_set() else []
    return c.Transaction([], operations, change, version_ids=version_ids)


def _transactions(s: CommandSource) -> Script:
    if s.often():
        yield _transaction(s)
        return
    for _ in range(s.rng.randint(1, 3)):
        yield replicate(s, is_last=False)
        yield from s.next_script()
    yield replicate(s, is_last=True)


def _withhold_versions(s: CommandSource) -> Script:
    yield replicate(s, is_last=False)
    stored = s.reader.run_query(read_standby_marker)
    path = s.file_with_versions()
    yield c.WithholdVersions(stored.version if stored else 0, {path: s.history(path)[: s.pick(2, 3, 30)]})
    yield replicate(s, is_last=True)


def _forget(s: CommandSource) -> c.Forget:
    if s.is_new_option_set():
        path = s.file_with_versions()
        ids = [s.version_id(path) for _ in range(s.pick(1, 1, 3))]
        command = c.Forget(path, [], bypass_governance=s.pick(False, True), version_ids=ids)
        command = replace(command, if_absent=not s.often())
        gaps = s.reader.run_query(find_history_gaps, command)
        return replace(command, gaps=gaps or [(0, 0)])  # most histories are too short for more than an empty gap
    revisions = s.history(path := s.file())
    chosen = s.pick(revisions, revisions[:1], revisions[:2], [s.pick(*revisions)])
    return c.Forget(path, chosen, s.if_match(path), not s.often(), s.pick(False, True))


def _delete_keys(s: CommandSource) -> c.DeleteKeys:
    keys = []
    for _ in range(s.rng.randint(1, 3)):
        path = s.pick(s.stat().path, s.file_with_versions())
        condition = s.rarely(c.ObjectCondition(etags=[s.pick("*", "other")]))
        current = c.KeyDeletion(path, condition=condition, if_unversioned=not s.often())
        versions = [c.KeyDeletion(path, False, s.version_id(path), condition, gaps=[(0, 0)]) for _ in range(2)]
        directory = c.KeyDeletion(s.directory(), True, recursive=not s.often(), may_lift_quota=s.often())
        keys += s.pick([current], versions, [directory])
    return c.DeleteKeys(keys, bypass_governance=s.pick(False, True))


def _put_directory_key(s: CommandSource) -> c.PutDirectoryKey:
    command = c.PutDirectoryKey(s.directory(), {"key": s.name()}, public=s.pick(False, True))
    present = s.reader.run_query(stat_path, command.path)
    if present is None:
        return replace(command, if_absent=s.often())
    return s.pick(command, replace(command, if_match=present.revision, condition=c.ObjectCondition(etags=["*"])))


def _upload_copy(s: CommandSource) -> Script:
    for content, offset, length in _sample(s, "SELECT content, offset, length FROM content_chunk ORDER BY 1, 2"):
        upload = yield from s.upload()
        yield c.UploadCopy(upload, 0, [c.ContentRange(content, offset, length)])
        yield s.new_file(length, upload=upload) if s.often() else c.UploadAbort(upload)


def _upload_abort(s: CommandSource) -> Script:
    yield c.UploadAbort((yield from s.upload(s.pick(s.data(), b"a chunk that files share"))))


def _sample(s: CommandSource, query: str) -> list[Any]:
    rows = s.rows(query)
    return s.rng.sample(rows, min(1, len(rows)))


def _compact_appends(s: CommandSource) -> Script:
    for content, offset in _sample(s, "SELECT content, offset FROM content_appended ORDER BY 1, 2"):
        for piece in s.reader.run_query(read_content, content, offset, offset + 1)[:1]:
            if piece.data:
                yield c.CompactAppends(content, piece.offset, s.chunk(piece.data), _MEMBERS)


def _compact_patches(s: CommandSource) -> Script:
    for content, size in _sample(s, "SELECT content, size FROM patched ORDER BY 1"):
        yield c.CompactPatches(content, (yield from s.upload(s.checker.read_content(s.reader, content, size))))


def _replace_chunk(s: CommandSource) -> Script:
    query = "SELECT content, offset, digest, length FROM content_chunk WHERE content NOT IN (SELECT id FROM upload)"
    for content, offset, digest, length in _sample(s, f"{query} ORDER BY 1, 2"):
        data = s.checker.load_chunk(digest)[:length]
        yield c.ReplaceChunk(content, offset, (yield from s.upload(*filter(None, (data[:1], data[1:])))))


def _truncate_content(s: CommandSource) -> Script:
    """Cut the contents of forgotten versions to what the history needs, as if none were locked or kept."""
    query = (
        "SELECT content, (SELECT coalesce(max(size), 1) FROM (SELECT content, size FROM version UNION ALL"
        " SELECT content, size FROM version_past) WHERE content = q.content), min(id) FROM erasure_queue q"
        " WHERE content NOT IN (SELECT base FROM series) GROUP BY content"
    )
    for content, size, queued in s.rows(query):
        if size < s.reader.run_query(content_size, content):
            yield c.TruncateContent(content, size, queued if size % 4 else 0)


def _erase(s: CommandSource) -> c.Erase:
    return c.Erase(s.pick([], [1]), [one.id for one in s.reader.run_query(find_next_erasure_batch)], not s.often())


def _snapshot_name(s: CommandSource) -> str:
    return s.pick(s.name(), *(one.name for one in s.reader.run_query(load_snapshots)))


def _snapshot_create(s: CommandSource) -> c.SnapshotCreate:
    name, revisions = (
        s.pick(s.name(), _snapshot_name(s)),
        {one.name: one.revision for one in s.reader.run_query(load_snapshots)},
    )
    revision = revisions.get(name, s.rarely(max(0, s.reader.revision() - s.rng.randrange(9))))
    return c.SnapshotCreate(name, revision, s.duration_ms() if s.often() else None, s.pick(False, True))


def _set_settings(s: CommandSource) -> c.SetSettings:
    every_s = max(1, 3 * s.unit_ms // 1000)
    schedule = {"snapshot_every_s": s.pick(0, every_s), "snapshot_keep_s": 2 * every_s, "snapshot_locked": s.pick(0, 1)}
    history = {"history_age_s": s.pick(0, 0, every_s, None), "history_versions": s.pick(0, 1, None)}
    return c.SetSettings({**s.pick(history, history, schedule, {"retention_days_max": s.pick(0, None, None, None)})})


def _expire(s: CommandSource) -> Script:
    path = s.pick("/", *_LOCKED)
    if not s.reader.run_query(lifecycle_version, path):
        yield _set_lifecycle(s, path)
    files = [c.SourceFile(one.path, one.revision) for one in s.checker.files.values() if not s.often()]
    yield c.Expire(path, s.reader.run_query(lifecycle_version, path), files, sorted({*_FILES}), s.rarely(PassTotals()))


def _prune_expendable(s: CommandSource) -> Script:
    """Nominate the old versions of all directories, most of which the state machine must spare."""
    yield c.ConfigureBucket(s.directory(), ["expendable_history"], buckets.BucketConfiguration(expendable_history=True))
    old = [one for bucket in list_bucket_spans(s.reader) for one in iter_old_versions(s.reader, bucket)]
    versions = [c.NominatedVersion(one.inode, one.revision, one.until, [one.path]) for one in old[:20]]
    yield c.PruneExpendable(versions, 0 if s.reader.applied_position().format >= Since.READ_WINDOW else None)


def _set_read_holds(s: CommandSource) -> c.SetReadHolds:
    """Some holds come too late, or name a revision that only another hold keeps."""
    held = sorted(s.reader.run_query(load_read_holds))
    newest = s.reader.revision()
    earlier = s.pick(max(0, newest - s.rng.randrange(30)), *(one.revision for one in held[:2]))
    wanted = [s.stat().path, s.file(), s.directory(), s.rarely("/") or s.directory()]
    added = [c.ReadHold(path, s.pick(newest, newest, earlier)) for path in s.rng.sample(wanted, 2)]
    return c.SetReadHolds(added, [one for one in held if not s.often()])


def _set_lifecycle(s: CommandSource, path: str) -> c.SetLifecycle:
    rule = LifecycleRule(
        "r", expire_s=s.pick(None, 1), noncurrent_s=s.pick(None, 1, 1), expire_delete_markers=s.often()
    )
    return c.SetLifecycle(path, [rule] if s.often() else [], s.rarely(s.reader.run_query(lifecycle_version, path)))


def _token_create(s: CommandSource) -> c.TokenCreate:
    return c.TokenCreate(
        s.name(),
        [c.Grant(*s.pick(*_GRANTS))],
        s.rng.randbytes(32),
        s.rarely(s.duration_ms()),
        s.pick(0, 9),
        "s" * 40,
        s.often(),
        s.often(),
        not s.often(),
    )


def _create_and_rotate_token(s: CommandSource) -> Script:
    command = _token_create(s)
    yield command
    if s.often():
        yield replace(command, digest=s.rng.randbytes(32), replace=True, is_rotation=True)


def _set_binding(s: CommandSource) -> c.SetBinding:
    binding = c.SetBinding(s.name(), "provider", "groups", s.name(), [c.Grant(*s.pick(*_GRANTS))], s.often())
    if s.is_new_option_set():
        conditions = [c.ClaimCondition("groups", s.name()), c.ClaimCondition("ref", s.name(), is_prefix=True)]
        return replace(binding, claim="", value="", conditions=conditions)
    return binding


def _sign_in(s: CommandSource) -> Generator[c.Command, None, bytes]:
    """Sign in, and return the digest of the session's token."""
    if not s.reader.run_query(read_bindings):
        yield _set_binding(s)
    numbers, digest = [one.number for one in s.reader.run_query(read_bindings) if s.often()], s.rng.randbytes(32)
    person, lifetime_ms = c.Person("provider", s.name(), s.name()), s.pick(None, s.duration_ms())
    command = c.SignIn(person, numbers, digest, s.pick(None, "s" * 40), lifetime_ms, is_workload=not s.often())
    if s.is_new_option_set():
        command = replace(
            command, undecided=[one.number for one in s.reader.run_query(read_bindings) if one.number not in numbers]
        )
    yield command
    return digest


def _create_personal_key(s: CommandSource) -> Script:
    digest = yield from _sign_in(s)
    s.session = session.id if (session := s.reader.run_query(find_token, digest=digest)) else 0
    grants = [] if s.often() else [c.Grant(*s.pick(*_GRANTS))]
    name = s.pick(s.name(), digest.hex()[:8])
    yield c.CreatePersonalKey(name, grants, s.rng.randbytes(32), s.pick(None, "s" * 40), s.pick(None, s.duration_ms()))


def _create_dependent_key(s: CommandSource) -> Script:
    parent = _token_create(s)
    yield parent
    s.session = found.id if (found := s.reader.run_query(find_token, name=parent.name)) else 0
    digest = s.rng.randbytes(32)
    name = s.pick(s.name(), digest.hex()[:8])
    restriction = s.pick(None, [c.Grant(*s.pick(*_GRANTS))])
    parent_name = s.pick("", parent.name)
    yield c.CreateDependentKey(name, digest, "s" * 40, parent_name, restriction, s.duration_ms(), s.pick(False, True))


def _access_policy(s: CommandSource) -> c.AccessPolicy:
    grants = [c.Grant(*s.pick(*_GRANTS, *_POLICY_RULES))]
    denials = s.pick([], [], [c.Grant(*s.pick(*_POLICY_RULES))])
    return c.AccessPolicy(s.name(), "{}", grants, denials)


def _chosen_secret(s: CommandSource) -> c.ChosenSecret | None:
    return c.ChosenSecret("s" * 8, s.rng.randbytes(32)) if s.often() else None


def _set_user(s: CommandSource) -> c.SetUser:
    policy = _access_policy(s)
    name = f"user-{s.name()}"
    return c.SetUser(
        name, _chosen_secret(s), s.often(), s.pick(None, [policy.name]), [policy.name], [s.name()], [policy]
    )


def _delete_access_policy(s: CommandSource) -> Script:
    policy = _access_policy(s)
    yield c.SetAccessPolicy(policy)
    yield c.DeleteAccessPolicy(policy.name)


def _update_service_account(s: CommandSource) -> Script:
    parent = f"user-{s.name()}"
    digest = s.rng.randbytes(32)
    name = f"account-{s.name()}"
    yield c.SetUser(parent, _chosen_secret(s))
    yield c.CreateDependentKey(name, digest, "s" * 8, parent, details=c.AccountDetails())
    restriction = s.pick(None, [c.Grant(*s.pick(*_GRANTS))])
    policy = "" if restriction is None else "{}"
    yield c.UpdateServiceAccount(name, _chosen_secret(s), s.often(), policy, restriction, s.name(), s.name())


def _revoke_person(s: CommandSource) -> Script:
    yield from _sign_in(s)
    yield c.RevokePerson("provider", s.name(), s.often(), s.often(), s.pick(False, True))


def _share_create(s: CommandSource) -> c.ShareCreate:
    stat, secret = s.stat(), s.pick(None, s.rng.randbytes(32))
    revision = s.pick(None, stat.contents_revision)
    return c.ShareCreate(
        s.name(), stat.path, secret, secret, s.duration_ms(), "x", revision, bool(secret) or s.pick(False, True)
    )


def _owner(s: CommandSource) -> c.Owner | None:
    return s.pick(None, c.Owner(s.name(), s.name(), s.pick(0, -5)))


def _expiry_ms(s: CommandSource) -> int:
    """Return a time that has sometimes passed."""
    return s.reader.clock_ms() + (s.duration_ms() if s.often() else -1)


def _import_token(s: CommandSource) -> Script:
    token = replace(_token_create(s), expires_ms=None)
    person = s.pick(None, c.Person("provider", s.name(), s.name()))
    bindings = None
    if person is not None and s.often():
        bindings = [one.name for one in s.reader.run_query(read_bindings)]
    command = c.ImportToken(token, 1, _expiry_ms(s), s.pick(0, 2**42), person, bindings, None, _owner(s), _lineage(s))
    yield command
    if bindings is None:
        dependent = c.TokenCreate(s.name() + "-key", [], s.rng.randbytes(32), s3_secret="s" * 40)
        account = replace(command, token=dependent, parent=token.name, parent_grants=token.grants)
        yield replace(account, restriction=s.pick(None, token.grants), details=c.AccountDetails())
    policy = _access_policy(s)
    yield c.SetAccessPolicy(policy)
    user = c.TokenCreate(f"user-{s.name()}", policy.grants, s.rng.randbytes(32), s3_secret="s" * 40)
    yield c.ImportToken(user, 1, None, 0, None, None, None, None, policies=[policy.name], is_disabled=not s.often())


def _lineage(s: CommandSource) -> list[c.Ancestor]:
    return s.pick([], [c.Ancestor(s.name())])


def _import_share(s: CommandSource) -> c.ImportShare:
    stat = s.stat()
    secret = s.pick(None, s.rng.randbytes(32))
    version = s.rarely((stat.modified_ms, stat.size))
    command = c.ImportShare(
        s.name(), stat.path, secret, secret, s.name(), 1, _expiry_ms(s), version, True, None, not s.often(), _owner(s)
    )
    return replace(command, lineage=_lineage(s))


def _import_history_policy(s: CommandSource) -> c.ImportHistoryPolicy:
    """Only the policy of a deleted bucket has ended."""
    command = _set_history_policy(s)
    may_have_ended = buckets.is_bucket_path(command.path) and s.reader.run_query(stat_path, command.path) is None
    ended_ms = s.pick(None, s.reader.clock_ms()) if may_have_ended else None
    return c.ImportHistoryPolicy(command.path, command.policy or c.HistoryPolicy(), ended_ms)


def _import_lifecycle(s: CommandSource) -> c.ImportLifecycle:
    command = _set_lifecycle(s, s.pick("/", s.directory()))
    authors = {rule.id: c.Author("token", "imported") for rule in command.rules if s.often()}
    return c.ImportLifecycle(command.path, command.rules, authors, is_paused=not s.often())


def _import_snapshot(s: CommandSource) -> c.ImportSnapshot:
    command = _snapshot_create(s)
    revision = s.reader.revision() if command.revision is None else command.revision
    expires_at_ms = _expiry_ms(s) if s.often() else None
    snapshot = c.Snapshot(command.name, revision, 1, expires_at_ms, command.locked, is_scheduled=not s.often())
    return c.ImportSnapshot(snapshot, _owner(s))


def _set_placement(s: CommandSource) -> c.SetPlacement:
    number = s.reader.placement().number
    table = c.SetPlacement(number, len(_MEMBERS), [_MEMBERS] * 256, ["removed"], "small" if number % 2 else "")
    return s.pick(c.SetPlacement(number), table)


def _with_lease(build: Callable[[CommandSource, c.Stat, Claim], c.Command]) -> Callable[[CommandSource], Script]:
    def generate(s: CommandSource) -> Script:
        yield c.LeaseAcquire(f"/{s.name()}", "holder", min(s.duration_ms(), 3 * s.unit_ms))
        yield build(s, s.stat(), s.claim())

    return generate


def _switch_format(s: CommandSource) -> c.SwitchFormat:
    return c.SwitchFormat(s.reader.applied_position().format, FORMAT_VERSION, b"nonce")


GENERATORS: Final[dict[type, Callable[[CommandSource], c.Command | Script]]] = {
    **OPERATION_GENERATORS,
    c.CommitFile: _commit_file,
    c.CommitChunk: lambda s: c.CommitChunk(s.new_file(len(data := s.data())), s.chunk(data), _MEMBERS),
    c.CopyVersion: _copy_version,
    c.CompleteMultipart: _complete_multipart,
    c.Append: _append,
    c.Transaction: _transactions,
    c.UploadBegin: lambda s: s.upload(),
    c.UploadChunk: lambda s: s.upload(s.data()),
    c.UploadCopy: _upload_copy,
    c.UploadAbort: _upload_abort,
    c.UploadExpire: lambda _: c.UploadExpire(),
    c.CompactAppends: _compact_appends,
    c.CompactPatches: _compact_patches,
    c.Forget: _forget,
    c.DeleteKeys: _delete_keys,
    c.PutDirectoryKey: _put_directory_key,
    c.TruncateContent: _truncate_content,
    c.ReplaceChunk: _replace_chunk,
    c.Erase: _erase,
    c.Prune: lambda _: c.Prune(),
    c.ConfigureObjectLock: _enable_lock,
    c.SetRetention: lambda s: c.SetRetention(*s.version(), s.retention() if s.often() else None, s.pick(False, True)),
    c.SetLegalHold: lambda s: c.SetLegalHold(*s.version(), s.rng.random() < 0.3),
    c.TagVersion: _tag_version,
    c.WithholdVersions: _withhold_versions,
    c.ReleaseWithheld: lambda s: c.ReleaseWithheld(s.pick("/", s.file_with_versions()), s.often()),
    c.SetHistoryPolicy: _set_history_policy,
    c.SnapshotCreate: _snapshot_create,
    c.SnapshotDelete: lambda s: c.SnapshotDelete(_snapshot_name(s)),
    c.CreateScheduledSnapshot: lambda _: c.CreateScheduledSnapshot(),
    c.SetLifecycle: lambda s: _set_lifecycle(s, s.pick("/", s.directory())),
    c.PauseLifecycle: lambda s: c.PauseLifecycle(s.pick("/", *_LOCKED), is_paused=not s.often()),
    c.Expire: _expire,
    c.PruneExpendable: _prune_expendable,
    c.SetReadHolds: _set_read_holds,
    c.SkipCounters: lambda s: c.SkipCounters(s.pick(0, s.reader.revision())),
    c.ImportBinding: lambda s: c.ImportBinding(_set_binding(s), s.pick(None, 1), _lineage(s)),
    c.ImportHistoryPolicy: _import_history_policy,
    c.ImportLifecycle: _import_lifecycle,
    c.ImportQuota: lambda s: c.ImportQuota(c.SetQuota(s.directory(), s.rarely(2), s.rarely(50)), s.often(), _owner(s)),
    c.ImportShare: _import_share,
    c.ImportSnapshot: _import_snapshot,
    c.ImportToken: _import_token,
    c.SetSettings: _set_settings,
    c.SetClock: lambda s: c.SetClock(s.now_ms()),
    c.SwitchFormat: _switch_format,
    c.SetQuota: lambda s: c.SetQuota(s.directory(), s.rarely(2), s.rarely(50)),
    c.SetPlacement: _set_placement,
    c.TokenCreate: _create_and_rotate_token,
    c.TokenRevoke: lambda s: c.TokenRevoke(s.name(), s.often(), s.pick(False, True)),
    c.CreateDependentKey: _create_dependent_key,
    c.SetAccessPolicy: lambda s: c.SetAccessPolicy(_access_policy(s)),
    c.DeleteAccessPolicy: _delete_access_policy,
    c.SetUser: _set_user,
    c.UpdateServiceAccount: _update_service_account,
    c.SetBinding: _set_binding,
    c.DeleteBinding: lambda s: c.DeleteBinding(
        s.pick(s.name(), *(one.name for one in s.reader.run_query(read_bindings)))
    ),
    c.SignIn: _sign_in,
    c.CreatePersonalKey: _create_personal_key,
    c.RevokePerson: _revoke_person,
    c.ShareCreate: _share_create,
    c.ShareRevoke: lambda s: c.ShareRevoke(s.name()),
    c.SetBucketPolicy: lambda s: c.SetBucketPolicy("policy", "/b", s.pick(None, c.BucketPolicy("{}", ["*"], [])), "x"),
    c.RecordTokenUse: lambda s: c.RecordTokenUse([(s.pick(1, 2), s.pick(1, 2**42))]),
    c.SetCorsOrigins: lambda s: c.SetCorsOrigins(s.pick([], ["*"])),
    c.ReportBackup: lambda s: c.ReportBackup(s.pick("nightly", "weekly"), 1, 1, 1, s.pick(0, 60_000)),
    c.ReportReplicationLag: lambda s: c.ReportReplicationLag(
        "source", "target", s.pick(None, Lag(1, 1, 1)), s.pick(None, "the target is full")
    ),
    c.LeaseAcquire: lambda s: c.LeaseAcquire(s.file(), "holder", s.unit_ms),
    c.LeaseRenew: _with_lease(lambda s, _, lease: c.LeaseRenew(lease.name, lease.token, s.unit_ms)),
    c.LeaseRelease: _with_lease(lambda _s, _, lease: c.LeaseRelease(lease.name, lease.token)),
    c.SetFileLock: _with_lease(lambda _, file, lease: c.SetFileLock(file.path, lease, 1, "write", 0, 1, file.inode)),
    c.Delegate: _with_lease(lambda _, file, lease: c.Delegate(file.path, lease, 1, file.inode)),
    c.ReturnDelegation: _with_lease(
        lambda _, file, lease: c.ReturnDelegation(file.path, lease, 1, [c.DelegatedLock(1, True, 0, 1)], file.inode)
    ),
}
_WEIGHTS: Final[dict[type, int]] = {
    c.DeleteKeys: 5,
    c.SetReadHolds: 6,
    **dict.fromkeys(get_args(c.Operation), 5),
    **dict.fromkeys((c.SetRetention, c.SetLegalHold, c.Expire, c.SetSettings, c.SnapshotCreate, c.TruncateContent), 4),
    **dict.fromkeys((c.CommitFile, c.Append, c.Forget, c.Prune, c.Transaction), 12),
    **dict.fromkeys((c.MakeDirectory, c.ConfigureObjectLock, c.TokenCreate, c.TagVersion, c.SetHistoryPolicy), 2),
    **dict.fromkeys((c.ImportDeleteMarker, c.ImportRemoval, c.ImportDirectory), 2),
}
