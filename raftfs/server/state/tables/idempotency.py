"""Stores the results of commands by idempotency key, so that a retried command is applied only once.

Rejections are stored too: a delayed duplicate must not succeed after the client has seen a rejection. The exceptions
are ``_RETRYABLE_CODES``, which concern only one attempt; a retry, for example with a new upload, may succeed.

Results are numbered consecutively. The oldest are pruned by count and by age, at the same log entries on every node.
"""

import sqlite3
from collections.abc import Sequence

import msgspec

from raftfs.server.state.commands import Code, Result, decode_result
from raftfs.server.state.rejections import Rejected
from raftfs.server.state.storage.schema import StateMeta
from raftfs.server.state.tables.batch_insert import InsertBuffer
from raftfs.server.state.tables.name_prefetch import BATCH_MAX, execute_with_list

_RETRYABLE_CODES = frozenset(
    {Code.UPLOAD_NOT_FOUND, Code.OFFSET_MISMATCH, Code.SOURCE_CHANGED, Code.DELEGATED, Code.TOO_FEW_REPLICAS}
)


def load_stored_result(db: sqlite3.Connection, key: str) -> tuple[bytes, Result] | None:
    """Return the request fingerprint and the result stored under a key, if any."""
    row = db.execute("SELECT fingerprint, result FROM outcome WHERE key = ?", (key,)).fetchone()
    return (row[0], decode_result(row[1])) if row else None


class IdempotencyStore:
    def __init__(self, db: sqlite3.Connection, meta: StateMeta, rows: InsertBuffer) -> None:
        self._db, self._meta, self._rows = db, meta, rows
        self._new_keys = set[str]()  # of the current entry's commands, if known to have no stored result
        self.reset_cache()

    def reset_cache(self) -> None:
        """Drop the cached oldest result, after a rollback or after the clock was set back."""
        self._oldest: tuple[int, int] | None = None  # (sequence number, time)

    def validate_key_and_fingerprint(self, key: str, fingerprint: bytes) -> None:
        size, rules = len(key.encode()), self._meta.rules
        if not 0 < size <= rules.idempotency_key_bytes_max:
            raise Rejected(
                Code.INVALID,
                f"an idempotency key must be 1 to {rules.idempotency_key_bytes_max} bytes long, not {size}",
            )
        if len(fingerprint) > rules.fingerprint_bytes_max:
            raise Rejected(Code.INVALID, f"a request fingerprint can have at most {rules.fingerprint_bytes_max} bytes")

    def expect_keys(self, keys: Sequence[str]) -> None:
        """Look up the keys of an entry's commands in batches. Call this at the start of each entry."""
        self._new_keys = set(keys) - self._rows.keys  # an earlier entry may have left its results buffered
        for at in range(0, len(keys), BATCH_MAX):
            rows = execute_with_list(self._db, "SELECT key FROM outcome WHERE key IN", (), keys[at : at + BATCH_MAX])
            self._new_keys.difference_update(key for (key,) in rows)

    def find_result_to_replay(self, key: str, fingerprint: bytes) -> Result | None:
        """Return the result stored under this key, if any. Rejects a key that was used for a different request."""
        if key in self._new_keys:
            self._new_keys.remove(key)  # a duplicate may follow in this entry
            return None
        if key in self._rows.keys:
            self._rows.flush()
        found = load_stored_result(self._db, key)
        if found is None:
            return None
        if found[0] != fingerprint:
            raise Rejected(Code.KEY_REUSED, f"idempotency key {key!r} was used for a different request")
        return msgspec.structs.replace(found[1], replayed=True)

    def store_result(self, key: str, fingerprint: bytes, code: Code, encoded: bytes) -> None:
        """Store the result of a command, unless its code is in ``_RETRYABLE_CODES``."""
        if code in _RETRYABLE_CODES:
            return
        self._meta.last_outcome += 1
        self._rows.add("outcome", (self._meta.last_outcome, key, fingerprint, self._meta.clock_ms, encoded))
        self._rows.keys.add(key)

    def prune(self) -> None:
        """Delete all results beyond the maximum count, and a bounded number of expired ones. Called once per entry. The
        newest stay regardless of age: a forward clock step would expire them all while clients may still retry."""
        rules, last = self._meta.rules, self._meta.last_outcome
        if not last:
            return
        if self._oldest is None or self._oldest[0] <= last - rules.idempotency_keys_max:
            self._db.execute("DELETE FROM outcome WHERE seq <= ?", (last - rules.idempotency_keys_max,))
            self._oldest = self._db.execute("SELECT seq, time_ms FROM outcome ORDER BY seq LIMIT 1").fetchone()
        cutoff_ms = self._meta.clock_ms - rules.idempotency_key_age_ms_max
        if self._oldest is not None and self._oldest[1] < cutoff_ms:
            first, last = self._oldest[0], last - rules.idempotency_keys_min
            if last >= first:
                last = min(last, first + rules.outcomes_pruned_max - 1)
                self._db.execute("DELETE FROM outcome WHERE seq <= ? AND time_ms < ?", (last, cutoff_ms))
                self._oldest = None
