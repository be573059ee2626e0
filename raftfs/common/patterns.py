"""Glob patterns, as every interface reads them: like bash with ``dotglob`` and ``globstar``.

``*`` matches any characters within a name, ``?`` one character, ``[ab]`` one character in a set, and ``[!ab]`` or
``[^ab]`` one that is not in it. A set can hold ranges and ASCII classes such as ``[:digit:]``. A ``**`` component
matches zero or more directories. A name without a wildcard matches only itself; in others, a backslash is an escape.

No log entry is evaluated with these patterns, so they are not part of a data format.
"""

import re
from collections.abc import Iterable
from typing import Final

lazy from wcmatch import fnmatch

from raftfs.errors import InvalidRequest

_WILDCARD: Final = re.compile(r"[*?[]")
_ANY_DEPTH: Final = None
_CLASSES: Final = (
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct", "space", "upper", "word",
    "xdigit",
)  # fmt: skip

_SET_MEMBER: Final = r"\[([:=.])[^\]]*[:=.]\]|\\.|[^\]\\]"
SET: Final = rf"\[[!^]?+(?:\]|{_SET_MEMBER})(?:{_SET_MEMBER})*+\]"
"""A regular expression that finds the end of a set."""


def has_wildcard(text: str) -> bool:
    return _WILDCARD.search(text) is not None


def escape(name: str) -> str:
    """Return a pattern that matches only this name."""
    return _quote(name) if has_wildcard(name) else name


def starting_with(prefix: str) -> str:
    """Return a pattern that matches the names with this prefix."""
    return f"{_quote(prefix)}*"


def _quote(text: str) -> str:
    return re.sub(r"[*?[]", r"[\g<0>]", text).replace("\\", r"[\\]")


def translate(pattern: str) -> str:
    """Return a regular expression, without anchors, for the pattern of one name. Raises InvalidRequest."""
    if not has_wildcard(pattern):
        return re.escape(pattern)
    _reject_misread_syntax(pattern)
    included, _excluded = fnmatch.translate(pattern, flags=fnmatch.DOTMATCH | fnmatch.CASE | fnmatch.FORCEUNIX)
    expression: str = included[0]
    return expression.removeprefix("^").removesuffix(r"\Z")


def is_empty_set(text: str) -> bool:
    """Return True for a set that has only reversed ranges."""
    return translate(text) == translate("[b-a]")


def _reject_misread_syntax(pattern: str) -> None:
    """wcmatch drops a final backslash, and takes the characters of an unknown class for members of the set."""
    for token in re.finditer(rf"{SET}|\\.?", pattern, re.DOTALL):
        if token[0] == "\\":
            raise InvalidRequest(f"the pattern {pattern!r} ends with a backslash: double it", outcome="not_applied")
        for member in re.finditer(_SET_MEMBER, token[0][1:], re.DOTALL):
            if member[1] and member[0].removeprefix("[:").removesuffix(":]") not in _CLASSES:
                raise InvalidRequest(
                    f"the pattern {pattern!r} is invalid: {member[0]} is not a character class; use one of "
                    f"{', '.join(_CLASSES)}",
                    outcome="not_applied",
                )


class GlobMatcher:
    """A compiled pattern. It is matched one path component at a time, so that no pattern is slow, by a nondeterministic
    automaton whose states are positions in the pattern.

    ``start`` returns the initial positions, ``step`` consumes one name, and ``is_match`` tests for a match. When no
    positions remain, nothing below the path can match, so a walk can skip the directory.
    """

    def __init__(self, pattern: str) -> None:
        """Raises InvalidRequest."""
        self._parts: list[re.Pattern[str] | None] = []
        for part in pattern.split("/"):
            if part != "**":
                self._parts.append(re.compile(translate(part)))
            elif self._parts[-1:] != [_ANY_DEPTH]:  # consecutive ``**`` are equivalent to one, but much slower
                self._parts.append(_ANY_DEPTH)

    @property
    def depth(self) -> int:
        return len(self._parts)

    def matches(self, names: Iterable[str]) -> bool:
        """Return True if the path with these components matches, provided that it has the right type."""
        positions = self.start()
        for name in names:
            positions = self.step(positions, name)
        return self.is_match(positions)

    def start(self) -> frozenset[int]:
        return self._epsilon_closure({0})

    def step(self, positions: frozenset[int], name: str, *, is_directory: bool = True) -> frozenset[int]:
        after = set()
        for position in positions:
            if position == len(self._parts):
                continue
            part = self._parts[position]
            if part is _ANY_DEPTH:
                after.add(position if is_directory else position + 1)
            elif part.fullmatch(name):
                after.add(position + 1)
        if not is_directory:  # ``a/**`` matches the directory a, but not a file of that name
            return frozenset(after)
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
