"""A sample chunk, and ways to drive and observe a chunk store."""

import os
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

from raftfs.server.chunks import ChunkStore, GarbageCollectionReport, hash_chunk

DATA = os.urandom(100_000)
DIGEST = hash_chunk(DATA)
GRACE_S = 100.0


class Clock:
    """A clock that the test advances manually."""

    def __init__(self) -> None:
        self.now_s = 1_000_000.0

    def __call__(self) -> float:
        return self.now_s


def chunk_file(store_root: Path, digest: bytes) -> Path:
    return store_root / "chunks" / digest.hex()[:2] / digest.hex()


def collect(
    store: ChunkStore,
    *referenced: bytes,
    grace_s: float = GRACE_S,
    is_referenced: Callable[[bytes], bool] | None = None,
) -> GarbageCollectionReport:
    """Run a collection now, with a state that references only ``referenced``."""
    store.report_unreferenced(set(store.digests()) - set(referenced))
    return store.collect(is_referenced or referenced.__contains__, store.clock() - grace_s)


def system_calls(work: Callable[[], object]) -> list[str]:
    """Return the durability-related system calls of ``work`` in order. They are observed, not mocked."""
    calls: list[str] = []
    watched = {os.pwrite: "write", os.fdatasync: "fdatasync", os.replace: "rename", os.fsync: "fsync"}

    def watch(frame: object, event: str, function: Any) -> None:
        if event == "c_call" and function in watched:
            calls.append(watched[function])

    sys.setprofile(watch)
    try:
        work()
    finally:
        sys.setprofile(None)
    return calls
