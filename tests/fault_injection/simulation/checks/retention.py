"""Checks that a retained version, and every file of a locked snapshot, stays listed and reads as it was written.

What must be retained, and for how long, is derived from the accepted commands and from true time, never from the
state's tables of locks. The state is only read as clients read it.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from typing import Final, NamedTuple, get_args

from msgspec.structs import fields, replace

from raftfs import limits
from raftfs.common import paths
from raftfs.common.lifecycle_rules import TAGS_KEY
from raftfs.common.revisions import StoreRevision
from raftfs.errors import Pruned, RaftfsError
from raftfs.server.state import Reader
from raftfs.server.state import commands as c
from raftfs.server.state.access.tokens import find_token, load_token
from raftfs.server.state.files.snapshots import load_snapshots
from raftfs.server.state.object_lock_records import DefaultRetention, ObjectLock, Retention
from raftfs.server.state.queries.path_history import PastVersion
from raftfs.server.state.reads.chunks import is_chunk_referenced
from raftfs.server.state.reads.entries import open_version, read_object_lock, stat_path
from raftfs.server.state.reads.history import list_key_history, list_path_history
from raftfs.server.state.reads.listings import list_entries
from raftfs.server.state.rules import STEADY_ADVANCE_MS_MAX
from raftfs.server.state.tables.patches import apply_patches, read_content
from raftfs.server.state.version_tables.locked_versions import load_object_lock_configurations
from raftfs.server.state.versioning.importing import leaves_tree_unchanged
from tests.fault_injection.checkers.invariants import Violation

DAY_MS: Final = 86_400_000
_RULE: Final = "retention"
_OPTIONAL_FIELDS: Final[dict[type, dict[str, object]]] = {
    kind: {one.name: one.default for one in fields(kind) if not one.required} for kind in get_args(c.Command)
}


class Version(NamedTuple):
    stat: c.Stat
    data: bytes


@dataclass
class Promise:
    """The lock of some data at a path. ``end_ms`` is in elapsed time. ``revision`` names the version that was locked
    first; it is None if the data was locked there before, so that any of its versions may be the retained one."""

    revision: int | None
    mode: str | None = None
    end_ms: float = 0
    legal_hold: bool = False


class RetentionChecker:
    """Follows a state machine, given each command right after it was applied. ``load_chunk`` reads a chunk."""

    def __init__(self, reader: Reader, load_chunk: Callable[[bytes], bytes]) -> None:
        self.reader, self.load_chunk = reader, load_chunk
        self.promises: dict[tuple[str, int], Promise] = {}  # by path and the revision at which the data was written
        self.tokens: dict[int, list[c.Grant]] = {0: [c.Grant("admin", paths.ROOT)]}
        self.files: dict[str, c.Stat] = {}
        self.counts = Counter[str]()
        """How often each command and each ``Command.field`` was accepted, and how many reads were checked."""
        self._versions: dict[int, Version] = {}  # by revision
        self.inserted: list[c.Stat] = []  # the noncurrent versions that the last command has imported
        self._retagged: set[int] = set()  # the data, by its revision, of noncurrent versions whose tags were replaced
        self._amended: set[int] = set()  # likewise, if all attributes were replaced while there was no lock
        self._positioned: set[tuple[str, int]] = set()  # like ``promises``: the data whose ``since`` is no revision
        self._trees: dict[int, dict[str, c.Stat]] = {0: {}}  # the files at each revision
        self._snapshots: dict[str, tuple[int, float]] = {}  # name → (revision, end of its lock)
        self._snapshot_names: set[str] = set()
        self._defaults: dict[str, DefaultRetention | None] = {}
        self._settings: dict[str, int | None] = {}
        self._clock_ms, self._true_ms, self._elapsed_ms = 0, 0.0, 0.0

    def observe(self, envelope: c.Envelope, result: c.Result, true_ms: float) -> None:
        self._advance_time(envelope, true_ms)
        command = envelope.command
        self.inserted = []
        if result.code >= c.Code.NOT_FOUND or result.replayed:
            return
        self._count_accepted(command)
        operations = command.operations if isinstance(command, c.Transaction) else [command]
        for one in operations:
            self._follow_configuration(one)
        self._follow_locks(command, result, envelope.token)
        if isinstance(command, c.DeleteKeys):
            self._follow_key_deletions(command, result, envelope.token)
        if result.revision not in self._trees:
            self._follow_tree([one for one in operations if not leaves_tree_unchanged(one)], result.revision)
        self._follow_imports(command, result)
        self._follow_snapshots(command, result)

    def _advance_time(self, envelope: c.Envelope, true_ms: float) -> None:
        """Count true time, and as much of an unreported clock step as the manual says a lock can lose by it."""
        unreported_ms = (
            envelope.time_ms - self._clock_ms - (envelope.clock_step.length_ms if envelope.clock_step else 0)
        )
        self._elapsed_ms += max(true_ms - self._true_ms, min(unreported_ms, STEADY_ADVANCE_MS_MAX))
        self._clock_ms, self._true_ms = max(self._clock_ms, envelope.time_ms), true_ms

    def _count_accepted(self, command: c.Command) -> None:
        self.counts[name := type(command).__name__] += 1
        for field, default in _OPTIONAL_FIELDS[type(command)].items():
            self.counts[f"{name}.{field}"] += getattr(command, field) not in (default, [], {})

    def _follow_configuration(self, command: c.Command) -> None:
        match command:
            case c.ConfigureObjectLock():
                self._defaults[command.path] = command.default
            case c.Remove():
                self._defaults = {
                    top: one for top, one in self._defaults.items() if not paths.is_inside(top, command.path)
                }
            case c.SetSettings():
                self._settings |= command.values
            case c.TokenCreate() if token := self.reader.run_query(find_token, name=command.name):
                self.tokens[token.id] = command.grants
            case c.ImportToken() if token := self.reader.run_query(find_token, name=command.token.name):
                self.tokens[token.id] = token.grants
            case c.SignIn() | c.CreatePersonalKey() if token := self.reader.run_query(
                find_token, digest=command.digest
            ):
                self.tokens[token.id] = token.grants
            case c.SetClock(time_ms=now_ms) if now_ms < self._clock_ms:
                self._clock_ms = now_ms
                for revision, (stat, data) in self._versions.items():
                    stat = replace(
                        stat, created_ms=min(stat.created_ms, now_ms), modified_ms=min(stat.modified_ms, now_ms)
                    )
                    self._versions[revision] = Version(stat, data)

    def _follow_locks(self, command: c.Command, result: c.Result, token: int) -> None:
        match command:
            case c.SetRetention() | c.SetLegalHold():
                assert result.stat is not None
                promise = self._promise_for(result.stat)
                if isinstance(command, c.SetLegalHold):
                    is_kept = promise.legal_hold and not self._is_administrator(token, command.path)
                    promise.legal_hold = command.legal_hold or is_kept
                else:
                    self._bypass(promise, command, token)
                    self._extend(promise, command.retention)
                if not self._is_due(promise):
                    promise.revision = None
            case c.TagVersion():
                assert result.stat is not None
                self._retagged.add(result.stat.contents_revision)
            case c.Forget():
                revisions = [*command.revisions, *(one.revision for one in result.operations)]
                for version in filter(None, map(self._versions.get, revisions)):
                    found = self.promises.get((command.path, version.stat.contents_revision))
                    if found is not None and not found.legal_hold:
                        self._bypass(found, command, token)

    def _follow_key_deletions(self, command: c.DeleteKeys, result: c.Result, token: int) -> None:
        for key, done in zip(command.keys, result.operations, strict=False):
            forget = c.Forget(key.path, [done.revision], bypass_governance=command.bypass_governance)
            self._follow_locks(forget, c.Result(c.Code.OK, result.revision), token)
        remaining = self.reader.run_query(load_object_lock_configurations)
        for top in self._defaults.keys() - {one.path for one in remaining}:
            if any(key.is_directory and paths.is_inside(top, key.path) for key in command.keys):
                del self._defaults[top]
        for revision in range(max(self._trees, default=0) + 1, result.revision):  # a snapshot can name any step
            with suppress(Pruned):
                self._trees[revision] = _list_files(self.reader, revision)

    def _follow_imports(self, command: c.Command, result: c.Result) -> None:
        done: Sequence[tuple[c.Command, int]]
        if isinstance(command, c.Transaction):
            done = list(zip(command.operations, (one.revision for one in result.operations), strict=True))
        else:
            done = [] if result.stat is None else [(command, result.stat.revision)]
        for operation, revision in done:
            if isinstance(operation, c.AmendVersion):
                self._follow_amendment(operation)
            elif isinstance(operation, c.CommitFile) and leaves_tree_unchanged(operation):
                self._follow_insertion(operation, revision)

    def _follow_insertion(self, file: c.CommitFile, revision: int) -> None:
        stat = self.reader.run_query(stat_path, file.path, StoreRevision(revision))
        if stat is None or stat.revision != revision:  # a policy, or a newer null version, has deleted it already
            if file.lock is not None and self._is_active(file.lock):
                raise Violation(_RULE, f"{file} is locked, but not readable at revision {revision}")
            return
        self._versions[revision] = Version(stat, file.data or self.read(self.reader, file.path, revision))
        self._positioned.add((file.path, revision))
        self.inserted.append(stat)
        self.counts["inserted version"] += 1
        if file.lock is not None:
            self._lock_new_version(stat, file.lock, None)

    def _follow_amendment(self, command: c.AmendVersion) -> None:
        if (version := self._versions.get(command.revision)) is None:  # a delete marker
            return
        stat = replace(version.stat, path=command.path)
        key = (command.path, stat.contents_revision)
        if command.position:
            self._positioned.add(key)
            if key in self.promises:  # the history now omits the entries with older metadata
                self.promises[key].revision = None
        if command.attributes is not None:
            is_locked = key in self.promises and self._is_due(self.promises[key])
            (self._retagged if is_locked else self._amended).add(stat.contents_revision)
        if command.lock is not None and self._is_active(command.lock):
            promise = self._promise_for(stat)
            self._extend(promise, command.lock.retention)
            promise.legal_hold |= command.lock.legal_hold

    def _is_active(self, lock: ObjectLock) -> bool:
        return lock.legal_hold or (lock.retention is not None and lock.retention.until_ms > self._clock_ms)

    def _bypass(self, promise: Promise, command: c.Forget | c.SetRetention, token: int) -> None:
        if command.bypass_governance and promise.mode == "governance" and self._is_administrator(token, command.path):
            promise.end_ms = 0

    def _is_administrator(self, token: int, path: str) -> bool:
        stored = self.reader.run_query(load_token, token)
        grants = stored.grants if stored is not None and stored.has_changing_grants else self.tokens[token]
        return any(
            grant.role == "admin" and paths.is_inside(top, grant.prefix) and paths.is_inside(path, top)
            for grant in grants
            for top in self._defaults
        )

    def _promise_for(self, stat: c.Stat) -> Promise:
        promise = self.promises.get(key := (stat.path, stat.contents_revision))
        if promise is None:
            promise = self.promises[key] = Promise(stat.revision)
        elif not self._is_due(promise):
            promise.revision = None
        return promise

    def _extend(self, promise: Promise, retention: Retention | None) -> None:
        if retention is not None:
            if promise.end_ms <= self._elapsed_ms or promise.mode != "compliance":
                promise.mode = retention.mode
            promise.end_ms = max(promise.end_ms, self._elapsed_ms + retention.until_ms - self._clock_ms)

    def _is_due(self, promise: Promise) -> bool:
        return promise.legal_hold or self._elapsed_ms < promise.end_ms

    def _follow_tree(self, operations: Sequence[c.Command], revision: int) -> None:
        """Record the versions that a command has created, and the locks that they must have."""
        before, self.files = self.files, _list_files(self.reader, revision)
        self._trees[revision] = self.files
        for path, stat in self.files.items():
            if stat.revision not in self._versions:
                data = self._data_in_command(operations, path) or self.read(self.reader, path, revision)
                self._versions[stat.revision] = Version(stat, data)
            if path in before and before[path].contents_revision == stat.contents_revision:
                continue
            for top, default in self._defaults.items():
                if paths.is_inside(path, top):
                    is_exempt = any(_is_imported(one) for one in operations)
                    self._lock_new_version(stat, _requested_lock(operations, path), None if is_exempt else default)

    def _data_in_command(self, operations: Sequence[c.Command], path: str) -> bytes | None:
        """Return the bytes of a new version if the command has them all. Otherwise its first read defines them."""
        match operations[-1] if operations else None:
            case c.CommitFile() as file if file.path == path:
                return file.data
            case c.CommitChunk(file=file, chunk=chunk) if file.path == path:
                return self.load_chunk(chunk.digest)
        return None

    def _lock_new_version(self, stat: c.Stat, lock: ObjectLock | None, default: DefaultRetention | None) -> None:
        promise = self._promise_for(stat)
        if lock is not None:
            by_default = Retention(default.mode, self._clock_ms + default.total_days * DAY_MS) if default else None
            self._extend(promise, lock.retention or by_default)
            promise.legal_hold |= lock.legal_hold
            if not self._is_due(promise) and promise.revision is not None:
                del self.promises[stat.path, stat.contents_revision]  # it has never been locked

    def _follow_snapshots(self, command: c.Command, result: c.Result) -> None:
        snapshots = {one.name: one.revision for one in self.reader.run_query(load_snapshots)}
        lifetimes: dict[str, int] = {}
        if isinstance(command, c.SnapshotCreate):
            lifetimes = {command.name: command.expires_ms or 0} if command.locked else {}
        elif isinstance(command, c.ImportSnapshot):
            if command.snapshot.is_locked and command.snapshot.expires_at_ms is not None:
                lifetimes = {command.snapshot.name: command.snapshot.expires_at_ms - self._clock_ms}
        elif self._settings.get("snapshot_locked"):
            keep_s = self._settings.get("snapshot_keep_s") or limits.SNAPSHOT_KEEP_S_DEFAULT
            lifetimes = dict.fromkeys(snapshots.keys() - self._snapshot_names, keep_s * 1000)
        for name, lifetime_ms in sorted(lifetimes.items()):
            revision, end_ms = self._snapshots.get(name, (0, 0))
            revision = revision if self._elapsed_ms < end_ms else snapshots[name]
            self._snapshots[name] = revision, max(end_ms, self._elapsed_ms + lifetime_ms)
        self._snapshot_names = {*snapshots}

    def check_version_listing(self) -> None:
        """Check that the listing of all versions, on which S3's is based, includes the retained ones."""
        missing = {key for key, promise in self.promises.items() if self._is_due(promise)}
        after, before = "", None
        while missing:
            page = self.reader.run_query(list_key_history, paths.ROOT, limit=50, after=after, before=before)
            missing -= {(one.stat.path, one.stat.contents_revision) for one in page.entries}
            if page.after is None:
                break
            after, before = page.after, page.before
        if missing:
            raise Violation(_RULE, f"the listing of all versions lacks the retained {sorted(missing)}")

    def check(self, reader: Reader) -> list[tuple[str, int, bytes]]:
        """Raise ``Violation`` unless a state that has applied the same commands keeps every promise. Return the path,
        the revision and the bytes of each read that was checked."""
        reads = []
        history = cache(lambda path: reader.run_query(list_path_history, path, limit=limits.PAGE_ENTRIES_MAX).entries)
        with reader.transaction():
            for (path, origin), promise in self.promises.items():
                if self._is_due(promise):
                    reads.append(self._check_version(reader, history(path), path, origin))
                    self.counts["retained version read"] += 1
            for name, (revision, end_ms) in self._snapshots.items():
                if self._elapsed_ms < end_ms:
                    reads += self._check_snapshot(reader, name, revision)
                    self.counts["locked snapshot read"] += 1
        return reads

    def _check_version(
        self, reader: Reader, history: list[PastVersion], path: str, origin: int
    ) -> tuple[str, int, bytes]:
        promise = self.promises[path, origin]
        what = f"the data of revision {origin} at {path}, which has {promise},"
        listed = [
            one
            for one in history
            if one.stat.contents_revision == origin and promise.revision in (None, one.stat.revision)
        ]
        if not listed:
            raise Violation(_RULE, f"{what} is not in the history")
        if promise.revision is None:  # the oldest version may date from an ended lock, and be listed for a snapshot
            for one in listed[:-1]:
                with suppress(Violation):
                    return self._check_retained(reader, one, what)
        return self._check_retained(reader, listed[-1], what)

    def _check_retained(self, reader: Reader, version: PastVersion, what: str) -> tuple[str, int, bytes]:
        if reader.run_query(read_object_lock, version.stat) is None:
            raise Violation(_RULE, f"{what} has no lock")
        if (version.stat.path, version.stat.contents_revision) not in self._positioned:
            self._check_read(reader, version.stat, version.since, what)
        return self._check_read(reader, version.stat, version.at, what)

    def _check_snapshot(self, reader: Reader, name: str, revision: int) -> list[tuple[str, int, bytes]]:
        if not any(
            (one.name, one.revision, one.is_locked) == (name, revision, True)
            for one in reader.run_query(load_snapshots)
        ):
            raise Violation(_RULE, f"the locked snapshot {name} was deleted or unlocked before its end")
        try:
            listed = _list_files(reader, revision)
        except RaftfsError as error:
            raise Violation(_RULE, f"the locked snapshot {name} cannot be listed: {error}") from None
        if {path: one.revision for path, one in listed.items()} != {
            path: one.revision for path, one in self._trees[revision].items()
        }:
            raise Violation(_RULE, f"the locked snapshot {name} lists other files than it did")
        return [self._check_read(reader, one, revision, f"{one.path} in snapshot {name}") for one in listed.values()]

    def _check_read(self, reader: Reader, listed: c.Stat, at: int, what: str) -> tuple[str, int, bytes]:
        written = self._versions[listed.revision]
        try:
            stat, data = reader.run_query(stat_path, listed.path, StoreRevision(at)), self.read(reader, listed.path, at)
        except RaftfsError as error:
            raise Violation(_RULE, f"{what} cannot be read at revision {at}: {error}") from None
        found = Version(stat or listed, data)
        if self._protected_part(found) != self._protected_part(written):
            raise Violation(_RULE, f"{what} reads as {found} at revision {at}, but was written as {written}")
        return listed.path, at, data

    def _protected_part(self, version: Version) -> Version:
        """Clear what depends on the path, or can change after a version has ended. It may get its ID only then."""
        stat = replace(version.stat, path="", inode=0, version_id="", is_public=False)
        if stat.contents_revision in self._retagged:
            stat = replace(stat, metadata={key: value for key, value in stat.metadata.items() if key != TAGS_KEY})
        if stat.contents_revision in self._amended:
            stat = replace(stat, metadata={}, content_type=None)
        return Version(stat, version.data)

    def files_at(self, revision: int) -> dict[str, c.Stat]:
        """Return the files of an earlier state, or none if the revision lies within a command."""
        return self._trees.get(revision, {})

    def data_of(self, stat: c.Stat) -> bytes:
        """Return the bytes of a version that has been among the ``files``."""
        return self._versions[stat.revision].data

    def read(self, reader: Reader, path: str, revision: int) -> bytes:
        if (file := reader.run_query(open_version, path, StoreRevision(revision))) is None:
            raise Violation(_RULE, f"{path} is listed at revision {revision}, but is not found there")
        return self.read_content(reader, file.content, file.stat.size) if file.data is None else file.data

    def read_content(self, reader: Reader, content: int, size: int) -> bytes:
        data = b""
        for piece in reader.run_query(read_content, content, 0, size):
            if piece.digest is None:
                data += piece.data or b""
            elif reader.run_query(is_chunk_referenced, piece.digest):
                data += apply_patches(self.load_chunk(piece.digest)[: piece.length], piece.offset, piece.patches)
            else:
                raise Violation(_RULE, f"content {content} needs a chunk that garbage collection may delete")
        return data[:size]


def never_accepted(kind: type, counts: Counter[str]) -> list[str]:
    """Return the command's name if it was never accepted, and the fields that were only accepted with their default."""
    names = (kind.__name__, *(f"{kind.__name__}.{field}" for field in _OPTIONAL_FIELDS[kind]))
    return [name for name in names if not counts[name]]


def _list_files(reader: Reader, revision: int) -> dict[str, c.Stat]:
    page = reader.run_query(
        list_entries, paths.ROOT, limit=limits.PAGE_ENTRIES_MAX, recursive=True, revision=StoreRevision(revision)
    )
    assert page.next is None, "the generators use few names"
    return {one.path: one for one in page.entries if not one.is_directory}


def _is_imported(operation: c.Command) -> bool:
    file = operation.file if isinstance(operation, c.WrappedWrite) else operation
    return isinstance(file, c.CommitFile) and file.imported is not None


def _requested_lock(operations: Sequence[c.Command], path: str) -> ObjectLock | None:
    """Return the lock that a command requests for the version that it leaves at ``path``. Return None if it need not
    lock that version, or if that depends on the intermediate states of a transaction."""
    writes = [one.file if isinstance(one, c.WrappedWrite) else one for one in operations]
    match last := next((one for one in reversed(writes) if not isinstance(one, c.SetMetadata | c.SetPublic)), None):
        case c.Forget() | c.DeleteKeys():
            return None
        case c.CommitFile() | c.Append() if last.path == path:
            return last.lock or ObjectLock()
        case c.Copy() if last.source != last.target and paths.is_inside(path, last.target):
            return last.lock or ObjectLock()
    is_plain = not any(getattr(one, "lock", None) or isinstance(one, c.ConfigureObjectLock) for one in writes)
    return ObjectLock() if is_plain else None
