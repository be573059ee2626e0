"""A client that writes through the library's file objects, slowly enough for faults to strike while they are open."""

import random
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final

from raftfs import errors, limits
from raftfs.client.blocking.client import Client
from raftfs.common.revisions import FileRevision
from raftfs.common.thread_pool import to_thread
from raftfs.models import Entry
from tests.fault_injection.checkers import history as h
from tests.fault_injection.nemesis import bodies
from tests.fault_injection.nemesis.operations import OPERATION_S_MAX, VALUE_KEY, ClientResults
from tests.fault_injection.overrides import override

STORED: Final = "open file stored"
"""The key in ``ClientResults.responses`` that counts successes."""

_PIECE_BYTES: Final = 200_000
_PAUSE_S_MAX: Final = 0.6
_FAULT_ERRORS: Final = (errors.Unavailable, errors.DeadlineExceeded, errors.UnknownOutcome, errors.StorageFull)


@contextmanager
def small_parts() -> Iterator[None]:
    """Make small files use several parts, and let the leader abort a leftover upload before the run ends."""
    before = {"WRITTEN_PART_BYTES": limits.WRITTEN_PART_BYTES, "WRITTEN_FILE_IDLE_S": limits.WRITTEN_FILE_IDLE_S}
    override(limits, WRITTEN_PART_BYTES=2 * _PIECE_BYTES, WRITTEN_FILE_IDLE_S=25)
    try:
        yield
    finally:
        override(limits, **before)


class OpenFileWriter:
    def __init__(self, urls: list[str], options: Mapping[str, Any], results: ClientResults, rng: random.Random) -> None:
        self._client = Client(urls, deadline_s=OPERATION_S_MAX, **options)
        self._results = results
        self._rng = rng

    async def close(self) -> None:
        await to_thread(self._client.close)

    async def write(self, path: str, seen: str, etag: str | None) -> None:
        """Replace the version that a read has returned, or create the file if it had no ETag. Record the outcome."""
        value = f"{self._rng.getrandbits(64):016x}"
        call = h.Create(path, value) if etag is None else h.Swap(path, seen, value)
        start = time.monotonic()
        result = None
        revision = None
        note = "open file"
        is_unknown = False
        try:
            entry = await to_thread(self._write_file, path, value, etag)
            result = h.CREATED if etag is None else h.REPLACED
            revision = entry.revision
            self._results.responses[STORED] += 1
        except errors.AlreadyExists:
            result = h.EXISTS
        except errors.PreconditionFailed:
            result = h.MISMATCH
        except errors.RaftfsError as error:
            note = f"open file: {error.code}/{error.outcome}"
            is_unknown = error.outcome in ("unknown", "applied")
            if not isinstance(error, _FAULT_ERRORS):
                self._results.anomalies.append(f"{time.monotonic():.6f} an open file: {call}: {error!r}")
        end = h.NEVER if is_unknown else time.monotonic()
        operation = h.Operation(call, result, start, end, "open", revision, note)
        if result is None and not is_unknown:
            self._results.outcomes["fail"] += 1
            self._results.rejected.append(operation)
        else:
            self._results.outcomes["unknown" if is_unknown else "ok"] += 1
            self._results.history.append(operation)

    def _write_file(self, path: str, value: str, etag: str | None) -> Entry:
        data = bodies.generate_file_body(path.rpartition("/")[0], value, self._rng.randrange(300_000, 1_500_000))
        if_match = None if etag is None else FileRevision(int(etag.strip('"r')))
        metadata = {VALUE_KEY: value}
        late_bytes = self._rng.choice((0, 200))  # a header that is filled in at the end
        with self._client.open(path, "wb", if_absent=etag is None, if_match=if_match, metadata=metadata) as file:
            file.seek(late_bytes)
            for start in range(late_bytes, len(data), _PIECE_BYTES):
                file.write(data[start : start + _PIECE_BYTES])
                time.sleep(self._rng.uniform(0, _PAUSE_S_MAX))
            file.seek(0)
            file.write(data[:late_bytes])
        assert file.entry is not None
        return file.entry
