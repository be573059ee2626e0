"""The state database: its schema, opening and closing, the row of counters, and the translation of SQLite errors.

Current and past rows are in separate tables. The live tables have one row per name and per inode, so that lookups,
listings and emptiness checks never read history. A superseded row moves to the table with the suffix ``_past``,
together with the revision at which it ended (``rev_to``, exclusive).
"""

import errno
import logging
import os
import re
import sqlite3
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any, Final, NamedTuple

from raftfs.common.disk import fsync
from raftfs.common.disk.private_files import open_private, remove_world_access
from raftfs.common.disk.read_errors import UnreadableData, find_unreadable_block
from raftfs.common.disk.space import is_out_of_space
from raftfs.compatibility.formats import Since
from raftfs.compatibility.version_numbers import FORMAT_VERSION, FORMAT_VERSION_MIN, UNDECIDED
from raftfs.errors import CorruptData, DataTooNew, DataTooOld, RaftfsError, StorageFull
from raftfs.limits import STATE_READER_CACHE_BYTES, STATE_STARTUP_PAGES, STATE_WAL_BYTES
from raftfs.server.state.rules import RULES, Rules
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.storage.packs import (
    PackReader,
    StateConnection,
    find_packs_with_lost_tails,
    load_pack_rows,
)
from raftfs.server.state.storage.page_checksums import (
    PAGE_BYTES,
    PageChecksums,
    WalState,
    read_wal_state,
    remove_unreadable_wal_index,
    sidecar_path,
)
from raftfs.server.state.storage.page_verifier import PageVerifier, find_verifier
from raftfs.server.state.storage.read_hooks import (
    HooksUnavailable,
    OpenedFiles,
    hookable_vfs,
    record_opened_files,
)
from raftfs.server.state.storage.released_chunks import ReleasedChunks
from raftfs.server.upgrade.migrations import SCHEMA_MIGRATIONS

log = logging.getLogger(__name__)

STATE_WRITER_CACHE_BYTES: Final = 32 * 1024 * 1024
STATE_SPARE_BYTES: Final = 16 * 1024 * 1024  # the database keeps this free space, or an eighth of its size

ROOT_INODE: Final = 1
INTEGER_MAX: Final = 2**63 - 1
"""SQLite's largest integer. Numbers from commands are checked against it before they reach a query."""

SQLITE_ERRORS: Final = (sqlite3.DatabaseError, UnicodeDecodeError)
"""The exceptions that opening a database can raise. The message about a corrupt schema may quote undecodable bytes."""

_UNREADABLE_CODES: Final = (sqlite3.SQLITE_IOERR_READ, sqlite3.SQLITE_IOERR | 33 << 8)  # SQLITE_IOERR_CORRUPTFS
_APPLICATION_ID: Final = 0x52465331  # "RFS1"
_BUSY_TIMEOUT_S: Final = 1.0  # only a checkpoint waits for readers; on timeout, the WAL is fsynced instead
_STATEMENT_CACHE_SIZE: Final = 384

# The schema of FORMAT_VERSION_MIN, which SCHEMA_MIGRATIONS upgrade to later formats.
_BASE_SCHEMA: Final = (
    """CREATE TABLE meta (
        id INTEGER PRIMARY KEY CHECK (id = 1), applied_index INTEGER NOT NULL, applied_term INTEGER NOT NULL,
        revision INTEGER NOT NULL, clock_ms INTEGER NOT NULL, last_inode INTEGER NOT NULL,
        last_content INTEGER NOT NULL, last_chunk INTEGER NOT NULL, last_outcome INTEGER NOT NULL,
        state_hash BLOB NOT NULL)""",
    """CREATE TABLE dirent (
        parent INTEGER NOT NULL, name TEXT NOT NULL, inode INTEGER NOT NULL, rev_from INTEGER NOT NULL,
        PRIMARY KEY (parent, name)) WITHOUT ROWID""",
    """CREATE TABLE dirent_past (
        parent INTEGER NOT NULL, name TEXT NOT NULL, inode INTEGER NOT NULL, rev_from INTEGER NOT NULL,
        rev_to INTEGER NOT NULL, ended_ms INTEGER NOT NULL, gone INTEGER NOT NULL,
        PRIMARY KEY (parent, name, rev_from)) WITHOUT ROWID""",
    "CREATE INDEX dirent_past_by_end ON dirent_past (rev_to)",
    # gone: the inode was deleted with this name, and its last version is still a live row (see history.pruning).
    # content is NULL for a directory. metadata is MessagePack, or NULL if empty (see namespace.VersionRecord).
    """CREATE TABLE version (
        inode INTEGER PRIMARY KEY, rev_from INTEGER NOT NULL, size INTEGER NOT NULL, created_ms INTEGER NOT NULL,
        modified_ms INTEGER NOT NULL, content INTEGER, content_type TEXT, metadata BLOB)""",
    """CREATE TABLE version_past (
        inode INTEGER NOT NULL, rev_from INTEGER NOT NULL, size INTEGER NOT NULL, created_ms INTEGER NOT NULL,
        modified_ms INTEGER NOT NULL, content INTEGER, content_type TEXT, metadata BLOB, rev_to INTEGER NOT NULL,
        ended_ms INTEGER NOT NULL, PRIMARY KEY (inode, rev_from)) WITHOUT ROWID""",
    "CREATE INDEX version_past_by_end ON version_past (rev_to)",
    # A content consists of its initial inline bytes, followed by appended inline bytes and chunks (see pieces). Several
    # versions may share a content; each version is a prefix of it.
    "CREATE TABLE content (id INTEGER PRIMARY KEY, data BLOB NOT NULL)",
    """CREATE TABLE content_appended (
        content INTEGER NOT NULL, offset INTEGER NOT NULL, data BLOB NOT NULL, PRIMARY KEY (content, offset))
        WITHOUT ROWID""",
    """CREATE TABLE content_chunk (
        content INTEGER NOT NULL, offset INTEGER NOT NULL, digest BLOB NOT NULL, length INTEGER NOT NULL,
        PRIMARY KEY (content, offset)) WITHOUT ROWID""",
    # more: the content's reference count minus one (no row: 0). content_freed: unreferenced contents whose chunks and
    # appended bytes are still to be deleted.
    "CREATE TABLE content_share (content INTEGER PRIMARY KEY, more INTEGER NOT NULL)",
    "CREATE TABLE content_freed (content INTEGER PRIMARY KEY)",
    # holds: the number of content_chunk rows with this digest. seq: increases with each new chunk, for backfill.
    """CREATE TABLE chunk (
        digest BLOB PRIMARY KEY, length INTEGER NOT NULL, holds INTEGER NOT NULL, seq INTEGER NOT NULL)
        WITHOUT ROWID""",
    "CREATE UNIQUE INDEX chunk_by_seq ON chunk (seq)",
    # An upload's id is the content id that its chunks are stored under, so committing is O(1). plan is MessagePack.
    """CREATE TABLE upload (
        id INTEGER PRIMARY KEY, path TEXT NOT NULL, offset INTEGER NOT NULL, expires_ms INTEGER NOT NULL,
        expires_at_ms INTEGER NOT NULL, name TEXT UNIQUE, plan BLOB)""",
    "CREATE INDEX upload_by_expiry ON upload (expires_at_ms)",
    """CREATE TABLE outcome (
        seq INTEGER PRIMARY KEY, key TEXT NOT NULL UNIQUE, fingerprint BLOB NOT NULL, time_ms INTEGER NOT NULL,
        result BLOB NOT NULL)""",
    # For watches: the changes (MessagePack) of the command that advanced the tree from since to revision.
    """CREATE TABLE event (
        revision INTEGER PRIMARY KEY, since INTEGER NOT NULL, time_ms INTEGER NOT NULL, changes BLOB NOT NULL)""",
    # digest is NULL for a client certificate. grants is MessagePack. Ids are never reused.
    """CREATE TABLE token (
        id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT NOT NULL UNIQUE, grants BLOB NOT NULL, digest BLOB UNIQUE,
        created_ms INTEGER NOT NULL, expires_at_ms INTEGER, requests_per_s INTEGER NOT NULL)""",
    # The first and last revision of each command that used several (see revision_spans).
    "CREATE TABLE jump (first INTEGER PRIMARY KEY, last INTEGER NOT NULL)",
    # Fencing tokens are never reused, not even for another name.
    """CREATE TABLE lease (
        token INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT NOT NULL UNIQUE, holder TEXT NOT NULL,
        acquired_ms INTEGER NOT NULL, expires_at_ms INTEGER NOT NULL)""",
    """CREATE TABLE snapshot (
        name TEXT PRIMARY KEY, revision INTEGER NOT NULL, created_ms INTEGER NOT NULL, expires_at_ms INTEGER)
        WITHOUT ROWID""",
    "CREATE TABLE setting (name TEXT PRIMARY KEY, value INTEGER NOT NULL) WITHOUT ROWID",
    # The progress of pruning (see history.pruning), and the pruned directories that still have live rows below them.
    """CREATE TABLE pruning (
        id INTEGER PRIMARY KEY CHECK (id = 1), oldest INTEGER NOT NULL, whole INTEGER NOT NULL,
        by_age INTEGER NOT NULL, by_number INTEGER NOT NULL)""",
    "INSERT INTO pruning VALUES (1, 0, 0, 0, 0)",
    "CREATE TABLE directory_gone (inode INTEGER PRIMARY KEY, rev_to INTEGER NOT NULL, ended_ms INTEGER NOT NULL)",
    # Each directory's current usage (no row: empty) and its quota (NULL: unlimited); see files.quotas.
    "CREATE TABLE below (inode INTEGER PRIMARY KEY, files INTEGER NOT NULL, bytes INTEGER NOT NULL)",
    "CREATE TABLE quota (inode INTEGER PRIMARY KEY, files INTEGER, bytes INTEGER)",
    # The membership configuration from the entry with the index ``at``. Its data is opaque to this package.
    "CREATE TABLE membership (id INTEGER PRIMARY KEY CHECK (id = 1), at INTEGER NOT NULL, data BLOB NOT NULL)",
    f"INSERT INTO version VALUES ({ROOT_INODE}, 0, 0, 0, 0, NULL, NULL, NULL)",
    f"INSERT INTO meta VALUES (1, 0, 0, 0, 0, {ROOT_INODE}, 0, 0, 0, zeroblob(32))",
    f"PRAGMA application_id = {_APPLICATION_ID}",
)


class AppliedLogPosition(NamedTuple):
    """The ``index`` and ``term`` of the last applied entry, with the tree's ``revision``, the ``state_hash`` (32 bytes,
    equal on all nodes at the same index) and the active data ``format`` after it."""

    index: int  # type: ignore[assignment]  # tuple.index is of no use here
    term: int
    revision: int
    state_hash: bytes
    format: int


@dataclass(slots=True)
class StateMeta:
    """The counters in the ``meta`` table, and the active data ``format``. The ``last_...`` fields are the highest ids
    assigned so far. ``clock_ms``: the state's time. ``formats``: the rules by format. ``rules``: the active rules."""

    formats: Mapping[int, Rules]
    applied_index: int
    applied_term: int
    revision: int
    clock_ms: int
    last_inode: int
    last_content: int
    last_chunk: int
    last_outcome: int
    state_hash: bytes
    format: int
    steady_ms: int = 0
    """The steady time, by which locks end; see ``steady_time``."""
    rules: Rules = field(init=False)

    def __post_init__(self) -> None:
        self.rules = self.formats[self.format]

    def switch_format(self, version: int) -> None:
        self.format, self.rules = version, self.formats[version]

    def allocate_inode(self) -> int:
        self.last_inode += 1
        return self.last_inode

    def allocate_content_id(self) -> int:
        self.last_content += 1
        return self.last_content

    def allocate_revision(self) -> int:
        self.revision += 1
        return self.revision

    def copy_from(self, other: StateMeta) -> None:
        """Update this object in place, because all parts of the state machine share it."""
        for each in fields(StateMeta):
            setattr(self, each.name, getattr(other, each.name))

    def applied_position(self) -> AppliedLogPosition:
        return AppliedLogPosition(self.applied_index, self.applied_term, self.revision, self.state_hash, self.format)


def load_meta(db: sqlite3.Connection, formats: Mapping[int, Rules] = RULES) -> StateMeta:
    row = db.execute(
        "SELECT applied_index, applied_term, revision, clock_ms, last_inode, last_content, last_chunk, last_outcome,"
        " state_hash FROM meta"
    ).fetchone()
    if row is None:
        raise sqlite3.DatabaseError("the row of counters is missing from the table meta of the state database")
    values: tuple[Any, ...] = (*row, active_format(db))
    meta = StateMeta(formats, *values)
    if meta.format >= Since.STEADY_TIME:
        (meta.steady_ms,) = db.execute("SELECT steady_ms FROM meta").fetchone()
    return meta


def load_membership_configuration(db: sqlite3.Connection) -> tuple[int, bytes] | None:
    """Return the index and data of the last membership configuration entry, if any."""
    row = db.execute("SELECT at, data FROM membership").fetchone()
    return None if row is None else (row[0], row[1])


def store_meta(db: sqlite3.Connection, meta: StateMeta) -> None:
    steady = (meta.steady_ms,) if meta.format >= Since.STEADY_TIME else ()
    db.execute(
        "UPDATE meta SET applied_index = ?, applied_term = ?, revision = ?, clock_ms = ?, last_inode = ?,"
        " last_content = ?, last_chunk = ?, last_outcome = ?, state_hash = ?" + ", steady_ms = ?" * len(steady),
        (
            meta.applied_index,
            meta.applied_term,
            meta.revision,
            meta.clock_ms,
            meta.last_inode,
            meta.last_content,
            meta.last_chunk,
            meta.last_outcome,
            meta.state_hash,
            *steady,
        ),
    )


def create_schema(db: sqlite3.Connection, version: int) -> None:
    """Create the tables of the format ``version`` in an empty database. docs/design/schema.md shows the newest."""
    for statement in _BASE_SCHEMA:
        db.execute(statement)
    migrate_schema(db, UNDECIDED, version)


def migrate_schema(db: sqlite3.Connection, current: int, version: int) -> None:
    """Migrate the schema from the format ``current`` to ``version``, within the caller's transaction."""
    for step in range(max(current, FORMAT_VERSION_MIN) + 1, version + 1):
        for statement in SCHEMA_MIGRATIONS.get(step, ()):
            db.execute(statement)
    db.execute(f"PRAGMA user_version = {version}")


def open_writer(path: Path, version: int = UNDECIDED, *, verify_reads: bool = True) -> StateConnection:
    """Open the database for its only writer, or create it with the format ``version``.

    ``verify_reads``: verify each page that this connection, or a reader that is opened later, reads from a file. If
    that is off or impossible, all pages are verified now; otherwise only a fixed number. The caller must checkpoint
    only with ``checkpoint_wal``, and close the connection with ``close_writer``. Raises DataTooNew, DataTooOld,
    CorruptData, StorageFull.
    """
    sums = PageChecksums(path)
    vfs = _vfs_for_verified_reads(path) if verify_reads else None
    if not path.exists():
        # The WAL of an earlier database must not be applied to the new one.
        _delete_wal(path)
        sums.create()
        with suppress(OSError):  # SQLite reports errors better, and gives its WAL files the same permissions
            open_private(path, "xb").close()
    else:
        remove_unreadable_wal_index(path)
        _truncate_unreadable_wal(path)
        if sums.path.exists():
            _verify_pages(path, sums, None if vfs is None else STATE_STARTUP_PAGES)
        else:
            _verify_and_create_checksums(path, sums)
        if wal_references_lost_bytes(path):
            log.warning(
                "the write-ahead log of %s refers to data that was lost in a power failure; deleted the write-ahead "
                "log",
                path,
            )
            _delete_wal(path)
    for suffix in ("", "-wal", "-shm"):
        remove_world_access(sidecar_path(path, suffix))
    with record_opened_files() as files:
        db = _open_and_validate(
            StateConnection, path, "mode=rwc" if vfs is None else f"mode=rwc&vfs={vfs}", writer=True, version=version
        )
    try:
        db.verifier = PageVerifier(path, vfs)
        if vfs is not None:
            _hook_reads(db, path, files, db.verifier, is_writer=True)
            _verify_schema_pages(db, path)
    except BaseException:
        _close_without_checkpoint(db, path)
        raise
    return db


def _truncate_unreadable_wal(path: Path) -> None:
    """Cut the WAL off at its first unreadable block. SQLite ends it at a frame with wrong bytes by itself."""
    wal = sidecar_path(path, "-wal")
    offset = find_unreadable_block(wal)
    if offset is None:
        return
    log.warning("%s cannot be read at offset %d; truncated it, and the Raft log supplies the changes", wal, offset)
    with wal.open("r+b") as file:
        with fsync.guard_write(wal):
            file.truncate(offset)
        fsync.sync_data(file.fileno(), wal)


def _verify_schema_pages(db: StateConnection, path: Path) -> None:
    """Read the schema again, because SQLite has parsed it before its reads were verified. Raises CorruptData."""
    try:
        db.execute("SELECT CAST(sql AS BLOB) FROM sqlite_master").fetchall()
    except SQLITE_ERRORS as error:
        raise translate_error_or_abort(path, error) from error


def _vfs_for_verified_reads(path: Path) -> str | None:
    try:
        return hookable_vfs()
    except HooksUnavailable as reason:
        log.warning(
            "cannot verify the pages of %s as they are read: %s. A page that becomes corrupt while this node runs may "
            "be served until the next scrub. Use another build of Python, such as that of your distribution",
            path,
            reason,
        )
        return None


def _hook_reads(
    db: StateConnection, path: Path, files: OpenedFiles, verifier: PageVerifier, *, is_writer: bool
) -> None:
    """Verify all further reads of a connection that has opened ``files``."""
    if not files.wal:
        raise verifier.report_and_wrap(CorruptData(f"{path} is corrupt at offset 0: it is not in WAL mode"))
    db.hooks = verifier.hook_reads(files, is_writer=is_writer)
    db.execute("PRAGMA mmap_size = 0")  # the default depends on how SQLite was built
    db.execute("PRAGMA shrink_memory")  # drops the pages that were read so far


def _verify_pages(path: Path, sums: PageChecksums, pages_max: int | None) -> None:
    """Verify pages as ``PageChecksums.verify_offline`` does, and delete a truncated WAL. Raises CorruptData."""
    if sums.has_no_checkpointed_pages():
        return
    db = open_reader(path)
    try:
        db.execute("BEGIN")
        load_meta(db)
        wal = read_wal_state(path)
    except SQLITE_ERRORS as error:
        raise translate_error_or_abort(path, error) from error
    finally:
        db.close()
    if not sums.verify_offline(wal, pages_max):
        log.warning(
            "the write-ahead log of %s is truncated, and the database already contains its changes; deleted the "
            "write-ahead log",
            path,
        )
        _delete_wal(path)


def wal_references_lost_bytes(path: Path) -> bool:
    """Return True if the WAL references unsynced pack bytes that a power failure lost. Such a WAL was never
    checkpointed and can be deleted. Other pack corruption affects single contents, which the running node repairs."""
    sums = PageChecksums(path)
    if not sums.path.exists() or sums.has_no_checkpointed_pages() or not sidecar_path(path, "-wal").exists():
        return False  # packs are used only after the first checkpoint
    if not (lost := _query_with_new_connection(path, "mode=ro", find_packs_with_lost_tails)):
        return False
    try:
        sums.verify_offline(WalState(b"", 0))
        packs = _query_with_new_connection(path, "mode=ro&immutable=1", load_pack_rows)  # makes SQLite ignore the WAL
    except CorruptData:  # part of the WAL was checkpointed, and the packs were synced before that
        return False
    durable = {number: size for number, size, _, _ in packs}
    return any(size > durable.get(number, 0) for number, size in lost.items())


def _query_with_new_connection[T](path: Path, uri_params: str, query: Callable[[StateConnection], T]) -> T:
    db = _connect(StateConnection, path, uri_params)
    try:
        return query(db)
    except SQLITE_ERRORS as error:
        raise translate_error_or_abort(path, error) from error
    finally:
        db.close()


def _delete_wal(path: Path) -> None:
    """Durably delete the WAL and its index, so that they are never applied to another database."""
    for suffix in ("-wal", "-shm"):
        sidecar_path(path, suffix).unlink(missing_ok=True)
    fsync.sync_directory(path.parent)


def _verify_and_create_checksums(path: Path, sums: PageChecksums) -> None:
    """Verify a database that has no page checksums, such as a copy of another one, and create them."""
    log.warning("%s has no page checksums: checking the database and creating them", path)
    db = _open_and_validate(StateConnection, path, "mode=rw", writer=True)
    try:
        db.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()
        found = find_corruption(db)
    except SQLITE_ERRORS as error:
        raise translate_error_or_abort(path, error) from error
    finally:
        db.close()
    if found is not None:
        raise CorruptData(f"{path}: {found}")
    sums.create()


def find_corruption(db: sqlite3.Connection, check: str = "quick_check") -> str | None:
    """Return the first problem that the SQLite pragma named by ``check`` reports, if any.

    SQLite 3.40 (Debian 12) falsely reports a NULL in every row of a WITHOUT ROWID table whose key is not its first
    columns, such as ``lock``. So such a report counts only if the column really contains a NULL.
    """
    harmless = {"ok"}
    with closing(db.execute(f"PRAGMA {check}({2**31 - 1})")) as reports:
        for (found,) in reports:
            if found not in harmless:
                null = re.fullmatch(r"NULL value in (\w+)\.(\w+)", found)
                # IS NULL would not work: SQLite evaluates it from the column's declaration.
                if not null or db.execute(f"SELECT 1 FROM [{null[1]}] WHERE quote([{null[2]}]) = 'NULL'").fetchone():
                    return str(found)
                harmless.add(found)
    return None


def checkpoint_wal(db: StateConnection, path: Path, *, wait: bool) -> bool:
    """Copy the WAL into the database, store the checksums of the changed pages, and empty the WAL unless readers still
    need it (``wait``: wait up to a second for them). Return False if readers prevented a complete copy. Raises
    CorruptData, or StorageFull, in which case nothing is lost and a later call may succeed."""
    sums = PageChecksums(path)
    try:
        db.packs.sync()
        _reserve_checksum_space(sums, path, _read_pragma(db, "page_count"))
        db.verifier.verify_before_checkpoint()
        with db.without_hooks():  # otherwise each frame would wait for the GIL
            busy, frames, copied = db.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchone()
        if busy or frames != copied:
            return False
        if frames > 0:
            db.verifier.record_checkpoint()
        db.execute(f"PRAGMA busy_timeout = {round(_BUSY_TIMEOUT_S * 1000) if wait else 0}")
        if not db.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()[0]:
            db.packs.on_wal_emptied()
            db.verifier.wal.update()  # for ``WalChecksums.position``, which must not wait for the next commit
    except UnreadableData as error:
        raise db.verifier.report_and_wrap(error) from error
    except SQLITE_ERRORS as error:
        raise translate_error_or_abort(path, error) from error
    return True


def _reserve_checksum_space(sums: PageChecksums, path: Path, pages: int) -> None:
    try:
        sums.reserve(pages)
    except OSError as error:
        if is_out_of_space(error):
            raise StorageFull(f"no space left for {sums.path}", outcome="unknown") from error
        raise


def close_writer(db: StateConnection, path: Path) -> None:
    """Close the writer's connection, leaving any part of the WAL that cannot be checkpointed."""
    try:
        with suppress(OSError, CorruptData, *SQLITE_ERRORS):
            checkpoint_wal(db, path, wait=False)
    finally:  # if the garbage collector closed the connection, SQLite would checkpoint without the checksums
        db.verifier.detach()
        _close_without_checkpoint(db, path)
        db.verifier.close()


def _close_without_checkpoint(db: StateConnection, path: Path) -> None:
    """SQLite checkpoints when the last connection closes, without updating the checksums. So a read-only connection,
    which never checkpoints, is opened first and closed last."""
    try:
        last = open_reader(path)
    except (RaftfsError, OSError, *SQLITE_ERRORS):
        db.close()
        return
    db.close()
    last.close()


def open_reader(path: Path) -> StateConnection:
    """Open an existing database read-only; it never checkpoints. Its reads are verified if this process has the writer.
    Raises DataTooNew, DataTooOld, CorruptData."""
    return open_reader_as(StateConnection, path)


def open_reader_as[ConnectionT: StateConnection](kind: type[ConnectionT], path: Path) -> ConnectionT:
    """Like ``open_reader``, for a subclass of the connection."""
    verifier = find_verifier(path)
    if verifier is None or verifier.vfs is None:
        return _open_and_validate(kind, path, "mode=ro", writer=False)
    return _open_and_validate(kind, path, f"mode=ro&vfs={verifier.vfs}", writer=False, verifier=verifier)


def _connect_verified[ConnectionT: StateConnection](
    kind: type[ConnectionT], path: Path, uri_params: str, verifier: PageVerifier
) -> ConnectionT:
    with record_opened_files() as files:
        db = _connect(kind, path, uri_params)
        try:
            # Opens the WAL. To do so, SQLite reads page 1 from the database even while a checkpoint is writing it.
            active_format(db)
            _hook_reads(db, path, files, verifier, is_writer=False)
        except BaseException as error:
            db.close()
            if isinstance(error, SQLITE_ERRORS):
                raise translate_error_or_abort(path, error) from error
            raise
    return db


def _connect[ConnectionT: StateConnection](kind: type[ConnectionT], path: Path, uri_params: str) -> ConnectionT:
    try:
        db = sqlite3.connect(
            f"{path.absolute().as_uri()}?{uri_params}",
            uri=True,
            isolation_level=None,
            timeout=_BUSY_TIMEOUT_S,
            check_same_thread=False,
            cached_statements=_STATEMENT_CACHE_SIZE,
            factory=kind,
        )
    except SQLITE_ERRORS as error:
        raise translate_error_or_abort(path, error) from error
    db.packs = PackReader(path)
    db.released_chunks = ReleasedChunks()
    return db


def _open_and_validate[ConnectionT: StateConnection](
    kind: type[ConnectionT],
    path: Path,
    uri_params: str,
    *,
    writer: bool,
    version: int = UNDECIDED,
    verifier: PageVerifier | None = None,
) -> ConnectionT:
    db = _connect(kind, path, uri_params) if verifier is None else _connect_verified(kind, path, uri_params, verifier)
    try:
        if writer:
            _configure_and_init_database(db, version)
        else:
            db.execute(f"PRAGMA cache_size = -{STATE_READER_CACHE_BYTES // 1024}")
        _require_supported_format(db, path)
        load_meta(db)
    except SQLITE_ERRORS as error:
        db.close()
        raise translate_error_or_abort(path, error) from error
    except BaseException:
        db.close()
        raise
    return db


def _configure_and_init_database(db: sqlite3.Connection, version: int) -> None:
    if not _read_pragma(db, "auto_vacuum"):  # only for a new database; otherwise SQLite would rewrite the same value
        db.execute("PRAGMA auto_vacuum = INCREMENTAL")  # see shrink_file
    db.execute("PRAGMA journal_mode = WAL")
    db.execute("PRAGMA synchronous = NORMAL")
    db.execute(f"PRAGMA cache_size = -{STATE_WRITER_CACHE_BYTES // 1024}")
    db.execute("PRAGMA wal_autocheckpoint = 0")  # see checkpoint_wal
    db.execute(f"PRAGMA journal_size_limit = {STATE_WAL_BYTES}")
    db.execute("PRAGMA cell_size_check = ON")
    db.execute("PRAGMA secure_delete = ON")  # the default depends on how SQLite was built
    db.execute("PRAGMA temp_store = MEMORY")  # so that a rollback needs no free space on another disk
    if db.execute("SELECT count(*) FROM sqlite_master").fetchone()[0] or _read_pragma(db, "application_id"):
        return
    db.execute("BEGIN IMMEDIATE")
    create_schema(db, version)
    db.execute("COMMIT")


def reject_newer_format(path: Path, version: int) -> None:
    """Raise DataTooNew, or CorruptData if the format's number is the result of corruption."""
    if version > FORMAT_VERSION:
        PageChecksums(path).verify_first_page()
        raise DataTooNew(
            f"{path} has data format {version}, but this release supports formats up to {FORMAT_VERSION}: install a "
            f"release that supports format {version}"
        )


def _require_supported_format(db: sqlite3.Connection, path: Path) -> None:
    if _read_pragma(db, "application_id") != _APPLICATION_ID:
        raise CorruptData(f"{path} is not a raftfs state database")
    found = active_format(db) % 2**32  # SQLite reads it as signed, so a flipped bit can make it negative
    reject_newer_format(path, found)
    if UNDECIDED < found < FORMAT_VERSION_MIN:
        raise DataTooOld(
            f"{path} has data format {found}, but this release supports formats {FORMAT_VERSION_MIN} to "
            f"{FORMAT_VERSION}: upgrade the cluster step by step, starting with a release that supports format "
            f"{found + 1}"
        )


def shrink_database_file(db: sqlite3.Connection, pages_max: int, *, keeps_spare: bool) -> bool:
    """Shrink the file by moving up to ``pages_max`` pages from its end into free pages. Return False if there is
    nothing to do. ``keeps_spare``: keep some free pages for upcoming writes."""
    if _read_pragma(db, "auto_vacuum") == 0:
        return False
    spare = max(STATE_SPARE_BYTES // PAGE_BYTES, _read_pragma(db, "page_count") // 8) if keeps_spare else 0
    pages = min(_read_pragma(db, "freelist_count") - spare, pages_max)
    if pages > 0:
        db.executescript(f"PRAGMA incremental_vacuum({pages})")  # execute() would move only one page
    return pages > 0


def _read_pragma(db: sqlite3.Connection, name: str) -> int:
    return int(db.execute(f"PRAGMA {name}").fetchone()[0])


def translate_error_or_abort(path: Path, error: Exception) -> Exception:
    """Return the exception to raise for a SQLite error: CorruptData, StorageFull, OSError for an I/O error, or the
    error itself if it is a bug. The CorruptData is a StateCorrupt if this process has the writer. A failed read is
    CorruptData too, so a repair must begin with ``require_working_disk``.

    Terminate the process if a write or fsync failed. SQLite would retry, and the kernel might then report success for
    data that never reached the disk.
    """
    if isinstance(error, UnicodeDecodeError):
        return CorruptData(f"{path} is corrupt: its schema is not valid text")
    code = getattr(error, "sqlite_errorcode", None)
    if code in (sqlite3.SQLITE_IOERR_FSYNC, sqlite3.SQLITE_IOERR_DIR_FSYNC):
        fsync.exit_on_failure(path, error)
    primary = None if code is None else code & 0xFF
    # SQLite reports a lack of space for the WAL index as an I/O error.
    if primary == sqlite3.SQLITE_FULL or code == sqlite3.SQLITE_IOERR_SHMSIZE:
        return StorageFull(f"no space left for {path}", outcome="unknown")
    if code in _UNREADABLE_CODES:  # newer releases of SQLite report most of these as SQLITE_CORRUPT themselves
        primary = sqlite3.SQLITE_CORRUPT
    if primary in (sqlite3.SQLITE_IOERR, sqlite3.SQLITE_READONLY, sqlite3.SQLITE_CANTOPEN):
        reason = _probe_disk(path)
        if code == sqlite3.SQLITE_IOERR_WRITE and not isinstance(reason, StorageFull):
            fsync.exit_on_failure(path, reason or error, "writing")
        if reason is not None:
            return reason
        if primary == sqlite3.SQLITE_IOERR:
            return OSError(errno.EIO, os.strerror(errno.EIO), str(path))
    if primary in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB) and (verifier := find_verifier(path)) is not None:
        return verifier.report_and_wrap(CorruptData(f"{path} is corrupt: {error}"))
    has_bad_schema = any(text in str(error) for text in ("no such table", "no such column", "unsupported file format"))
    if primary in (None, sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB) or has_bad_schema:
        return CorruptData(f"{path} is corrupt: {error}")
    return error


def _probe_disk(path: Path) -> Exception | None:
    """Write a file next to the database and return the reason if that fails, because SQLite does not tell an exceeded
    disk quota from a failed disk or missing permissions."""
    probe = sidecar_path(path, "-probe")
    try:
        probe.write_bytes(bytes(PAGE_BYTES))
    except OSError as reason:
        if is_out_of_space(reason):
            return StorageFull(f"no space left for {path}: {reason.strerror}", outcome="unknown")
        return OSError(reason.errno, reason.strerror, str(path))
    finally:
        with suppress(OSError):
            probe.unlink()
    return None
