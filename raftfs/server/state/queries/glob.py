"""Glob patterns for lists. They are matched name by name, so that no pattern takes long.

``*`` matches any characters of a name, ``?`` one character, ``[ab]`` one of a set, ``[!ab]`` one that is not in the
set, and ``**`` as a whole component any number of directories, also none. A pattern without wildcards matches only the
path that it spells.
"""

from __future__ import annotations

import fnmatch
import re
from typing import Final

from raftfs.errors import InvalidRequest
from raftfs.limits import GLOB_BYTES_MAX

_ANY_DEPTH: Final = None


class Glob:
    """A compiled pattern, used as a nondeterministic automaton.

    ``start`` returns the positions in the pattern before the first name, ``step`` those after one more name, and
    ``accepts`` says if a path that ends there matches. Without any position left, no path below can match, so a walk
    can skip the directory.
    """

    def __init__(self, pattern: str) -> None:
        if not pattern or len(pattern.encode(errors="replace")) > GLOB_BYTES_MAX:
            raise InvalidRequest(f"a glob must be 1 to {GLOB_BYTES_MAX} bytes long")
        self._parts: list[re.Pattern[str] | None] = []
        for part in pattern.split("/"):
            if part != "**":
                self._parts.append(re.compile(fnmatch.translate(part)))
            elif self._parts[-1:] != [_ANY_DEPTH]:  # several in a row mean the same as one, and cost much more
                self._parts.append(_ANY_DEPTH)

    @property
    def depth(self) -> int:
        """Number of components of the pattern."""
        return len(self._parts)

    def start(self) -> frozenset[int]:
        return self._skip({0})

    def step(self, positions: frozenset[int], name: str) -> frozenset[int]:
        after = set()
        for position in positions:
            if position == len(self._parts):
                continue
            part = self._parts[position]
            if part is _ANY_DEPTH:
                after.add(position)
            elif part.match(name):
                after.add(position + 1)
        return self._skip(after)

    def accepts(self, positions: frozenset[int]) -> bool:
        return len(self._parts) in positions

    def _skip(self, positions: set[int]) -> frozenset[int]:
        """Add the positions that are reached if ``**`` stands for no directory."""
        closed = set()
        for position in positions:
            closed.add(position)
            while position < len(self._parts) and self._parts[position] is _ANY_DEPTH:
                position += 1
                closed.add(position)
        return frozenset(closed)
