"""Status reports about a node and its peers. ``raftfs.models`` defines and documents their fields.

A node starts without pydantic (see ``raftfs.settings``), so ``models`` here creates simple namespaces that only type
checkers treat as ``raftfs.models``. Reports that members exchange must be decoded, so they have their own classes.
"""

from __future__ import annotations

from types import SimpleNamespace
from typing import TYPE_CHECKING, Literal

from msgspec import Struct

if TYPE_CHECKING:
    from raftfs import models as models
else:

    class _Plain:
        def __getattr__(self, name: str) -> type[SimpleNamespace]:
            return SimpleNamespace

    models = _Plain()


class CorruptionRecord(Struct, frozen=True):
    what: str
    repaired_from: str | None


class ScrubReport(Struct, frozen=True):
    id: str
    reachable: bool
    running: bool = False
    part: Literal["log", "state", "chunks", "done"] | None = None
    bytes: int = 0
    began_ms: int | None = None
    finished_ms: int | None = None
    damages: list[CorruptionRecord] = []
    lost_chunks: int = 0
    lost_contents: int = 0
