"""The file format of the recorded logs since format 5, and the hashes with which they compare tables and results."""

import gzip
import hashlib
import sqlite3
from contextlib import closing
from pathlib import Path

import msgspec

from raftfs.server.state.commands import Code, Result

SMALL_LIMITS = {
    "prune_rows_max": 6,
    "undelete_rows_max": 12,
    "searched_rows_max": 8,
    "rewind_rows_max": 40,
    "scanned_names_max": 12,
    "merged_chunks_max": 2,
    "lock_scan_rows_max": 2,
    "keeping_rows_per_command": 3,
    "keeping_rows_per_prune": 4,
    "kept_lock_recheck_ms": 3_600_000,
    "withheld_ms_min": 7_200_000,
    "history_policies_max": 5,
    "tokens_pruned_max": 1,
    "ancestors_max": 2,
    "dependent_keys_per_parent_max": 1,
    "temporary_keys_max": 2,
    "access_policies_max": 2,
    "lifecycle_dated_revisions_max": 3,
    "authorship_pass_runs_min": 20,
    "events_max": 200,
    "events_min": 50,
}
"""The rules of the log ``small-limits``, in which a few files are enough to split work into steps or reach a limit."""


class RecordedEntry(msgspec.Struct, array_like=True):
    """A log entry, and what the recording release made of it. ``rows``: ``hash_rows`` after some of the entries.
    ``results``: ``hash_results``, since format 6."""

    term: int
    commands: list[bytes]
    codes: list[Code]
    state_hash_prefix: bytes
    rows: str | None
    results: bytes | None = None
    configuration: bytes | None = None


def log_path(format: int, variant: str = "") -> Path:
    name = f"format-{format}-{variant}" if variant else f"format-{format}"
    return Path(__file__).parent / f"{name}.log.gz"


def read_log(path: Path) -> list[RecordedEntry]:
    return msgspec.msgpack.decode(gzip.decompress(path.read_bytes()), type=list[RecordedEntry])


def write_log(path: Path, entries: list[RecordedEntry]) -> None:
    path.write_bytes(gzip.compress(msgspec.msgpack.encode(entries), mtime=0))


def hash_results(results: list[Result]) -> bytes:
    """Hash the fields of results that format 6 has and the state hash omits. A retry must get them from any member."""
    fields: list[object] = []
    for result in results:
        fields.append(result.marker_id)
        fields += [operation.version_id for operation in result.operations]
        if (stat := result.stat) is not None:
            fields += [stat.contents_rev, stat.version_id, stat.is_public, stat.identity_rev, stat.names_changed_ms]
    return hashlib.sha256(repr(fields).encode()).digest()[:2]


def hash_rows(path: Path) -> str:
    """Hash all tables except the results stored for retries, whose error messages may be reworded."""
    found = hashlib.sha256()
    with closing(sqlite3.connect(path)) as db:
        for (table,) in db.execute("SELECT name FROM sqlite_master WHERE type = 'table' ORDER BY name").fetchall():
            columns = [column for _, column, *_ in db.execute(f"PRAGMA table_info({table})")]
            selected = ", ".join(column for column in columns if (table, column) != ("outcome", "result"))
            found.update(repr((table, sorted(db.execute(f"SELECT {selected} FROM {table}"), key=repr))).encode())
    return found.hexdigest()
