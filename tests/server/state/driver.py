"""Drives a state machine as a node does: applies entries one by one, with a reader on the same database."""

from collections.abc import Callable, Iterable
from pathlib import Path
from types import TracebackType
from typing import Any, Self

import msgspec

from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.server.state import Reader, ReclaimProgress, StateMachine
from raftfs.server.state.chunks.uploads import load_upload
from raftfs.server.state.commands import ChunkRef, Code, Command, CommitFile, Envelope, Page, Result, Stat, encode
from raftfs.server.state.reads.access import read_tokens
from raftfs.server.state.reads.chunks import chunks_in_sequence_order
from raftfs.server.state.reads.entries import open_version, stat_path
from raftfs.server.state.reads.listings import list_entries
from raftfs.server.state.rules import RULES, Rules
from raftfs.server.state.storage.pack_writer import PackSizeLimits
from raftfs.server.state.storage.repacking import DiskPressure
from raftfs.server.state.tables.patches import read_content
from tests.fault_injection.simulation.checks.tables import check_tables
from tests.support.empty_state import create_state_if_missing

FINGERPRINT = b"a request"


def open_test_machine(path: Path, **rules: Any) -> StateMachine:
    """Open a state machine that starts in the newest format without a switch entry, and packs even the smallest
    contents. ``rules`` override the rules of all formats."""
    create_state_if_missing(path)
    return StateMachine(
        path, version=FORMAT_VERSION, formats=formats_with_rules(**rules), packs=PackSizeLimits(1, 100_000)
    )


def formats_with_rules(**rules: Any) -> dict[int, Rules]:
    """Return the rules of all formats, with these fields overridden."""
    return {version: msgspec.structs.replace(each, **rules) for version, each in RULES.items()}


class Driver:
    """A state machine and a reader on one database. ``do`` applies a command as an entry of its own."""

    def __init__(self, path: Path, open_machine: Callable[[Path], StateMachine] = open_test_machine) -> None:
        self.path = path
        self._open_machine = open_machine
        self.machine = open_machine(path)
        self.reader = Reader(path)
        self.now_ms = 1_000

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        self.reader.close()
        self.machine.close()

    def reopen(self) -> None:
        self.close()
        self.machine = self._open_machine(self.path)
        self.reader = Reader(self.path)

    def apply_entry(self, *envelopes: bytes) -> list[Result]:
        results = self.machine.apply(self.machine.applied_index + 1, 1, envelopes)
        if self.machine.pacer.needs_emptying:
            self.machine.pacer.empty_if_too_large()
        return results

    def reclaim(self, pressure: DiskPressure = DiskPressure.NONE) -> ReclaimProgress:
        """Reclaim space until nothing is left or a reader blocks progress."""
        while (result := self.machine.space.reclaim(2**40, pressure)) is ReclaimProgress.PART:
            pass
        return result

    def do(
        self,
        command: Command,
        *,
        key: str | None = None,
        fingerprint: bytes = FINGERPRINT,
        at_ms: int | None = None,
        token: int = 0,
    ) -> Result:
        if at_ms is None:
            self.now_ms += 1
            at_ms = self.now_ms
        (result,) = self.apply_entry(encode(Envelope(command, at_ms, key, fingerprint if key else b"", token=token)))
        return result

    def put(self, path: str, data: bytes = b"", **options: object) -> Result:
        command = CommitFile(path, len(data), data=data, **options)  # type: ignore[arg-type]
        return self.do(command)

    def assert_rejected(self, command: Command, code: Code) -> Result:
        """Apply a command, and assert that it is rejected with ``code`` and changes nothing."""
        before = self.observable_state()
        result = self.do(command)
        assert result.code is code, result
        assert result.detail
        assert result.revision == self.machine.revision
        assert self.observable_state() == before
        return result

    def observable_state(self) -> tuple[object, ...]:
        """Return the state that a command might change, excluding the applied index and the hash."""
        return (
            self.machine.revision,
            self.all_entries("/"),
            self.reader.run_query(chunks_in_sequence_order, 0, 1_000),
            [self.reader.run_query(load_upload, upload_id) for upload_id in range(1, 50)],
            self.reader.run_query(read_tokens),
        )

    def stat(self, path: str, revision: int | None = None) -> Stat:
        found = self.reader.run_query(stat_path, path, revision)
        assert found is not None, path
        return found

    def read(self, path: str, revision: int | None = None) -> bytes | list[bytes | ChunkRef]:
        """Return a file's bytes if they are all inline, otherwise its parts."""
        parts = self.parts(path, revision)
        inline = [part for part in parts if isinstance(part, bytes)]
        return b"".join(inline) if len(inline) == len(parts) else list(parts)

    def parts(self, path: str, revision: int | None = None) -> tuple[bytes | ChunkRef, ...]:
        """Return a file's inline bytes and chunks in order, clipped to its size."""
        found = self.reader.run_query(open_version, path, revision)
        assert found is not None, path
        if found.data is not None:
            assert len(found.data) == found.stat.size
            return (found.data,) if found.data else ()
        parts: list[bytes | ChunkRef] = []
        at, size = 0, found.stat.size
        for piece in self.reader.run_query(read_content, found.content, 0, size):
            assert piece.offset == at, "nothing is missing between two pieces"
            length = min(piece.length, size - piece.offset)
            parts.append(ChunkRef(piece.chunk.digest, length) if piece.data is None else piece.data[:length])
            at += length
        assert at == size, f"{path} ends at byte {at} of {size}"
        return tuple(parts)

    def pages(self, path: str, *, limit: int, **query: object) -> list[Page]:
        page = self.reader.run_query(list_entries, path, limit=limit, **query)  # type: ignore[arg-type]
        pages = [page]
        query.pop("revision", None)
        while page.next is not None:
            page = self.reader.run_query(list_entries, path, limit=limit, cursor=page.next, **query)  # type: ignore[arg-type]
            pages.append(page)
        return pages

    def all_entries(self, path: str, *, limit: int = 1_000, **query: object) -> list[Stat]:
        query = {"recursive": True, **query}
        return [stat for page in self.pages(path, limit=limit, **query) for stat in page.entries]

    def list_paths(self, path: str, **query: object) -> list[str]:
        return [stat.path for stat in self.all_entries(path, **query)]


class CheckedDriver(Driver):
    """Checks the invariants of the tables after every entry. For random commands on a small state."""

    def apply_entry(self, *envelopes: bytes) -> list[Result]:
        results = super().apply_entry(*envelopes)
        check_tables(self.reader)
        return results


def chunk(number: int, length: int = 100) -> ChunkRef:
    return ChunkRef(number.to_bytes(32, "big"), length)


def without_directory_times(entries: Iterable[Stat]) -> list[Stat]:
    """Remove the last change of names, which has no history."""
    return [msgspec.structs.replace(stat, names_changed_ms=0) for stat in entries]
