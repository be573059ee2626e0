"""Glob patterns for listings. They are matched one path component at a time, so that no pattern is slow.

``*`` matches any characters within a name, ``?`` one character, ``[ab]`` one character in a set, and ``[!ab]`` one not
in the set. A ``**`` component matches zero or more directories. A pattern without wildcards matches only itself.
"""

import fnmatch
import re
from typing import Final

from raftfs.errors import InvalidRequest
from raftfs.limits import GLOB_BYTES_MAX

_ANY_DEPTH: Final = None


class GlobMatcher:
    """A compiled glob pattern, run as a nondeterministic automaton whose states are positions in the pattern.

    ``start`` returns the initial positions, ``step`` consumes one name, and ``accepts`` tests for a match. When no
    positions remain, nothing below the path can match, so a walk can skip the directory.
    """

    def __init__(self, pattern: str) -> None:
        if not pattern or len(pattern.encode(errors="replace")) > GLOB_BYTES_MAX:
            raise InvalidRequest(f"a glob must be 1 to {GLOB_BYTES_MAX} bytes long")
        self._parts: list[re.Pattern[str] | None] = []
        for part in pattern.split("/"):
            if part != "**":
                self._parts.append(re.compile(fnmatch.translate(part)))
            elif self._parts[-1:] != [_ANY_DEPTH]:  # consecutive ``**`` are equivalent to one, but much slower
                self._parts.append(_ANY_DEPTH)

    @property
    def depth(self) -> int:
        return len(self._parts)

    def start(self) -> frozenset[int]:
        return self._epsilon_closure({0})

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
        return self._epsilon_closure(after)

    def is_match(self, positions: frozenset[int]) -> bool:
        return len(self._parts) in positions

    def _epsilon_closure(self, positions: set[int]) -> frozenset[int]:
        """Add the positions that are reachable when ``**`` matches zero directories."""
        closed = set()
        for position in positions:
            closed.add(position)
            while position < len(self._parts) and self._parts[position] is _ANY_DEPTH:
                position += 1
                closed.add(position)
        return frozenset(closed)
