"""Reports of a node about itself and the other members; ``raftfs.models`` defines and explains their shapes.

A node starts without pydantic (``raftfs.settings`` says why). Here, ``models`` therefore makes plain objects
with the given fields, which only type checkers take for those of ``raftfs.models``. Reports that members send to each
other have to be decoded, so they have classes of their own.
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


class Damage(Struct, frozen=True):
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
    damages: list[Damage] = []
    lost_chunks: int = 0
    lost_contents: int = 0
