"""Counts what a backup, a restore, a replicator or an import has left out, so that nothing is skipped silently."""

from collections.abc import Iterable, Iterator
from typing import Final

import msgspec

from raftfs.common.wording import plural

OMISSION_EXAMPLES_MAX: Final = 5  # for each reason
OMISSION_REASONS_MAX: Final = 100  # further ones are counted together


class Omission(msgspec.Struct, frozen=True, omit_defaults=True):
    """``count`` things of one kind that were left out for one ``reason``. ``what`` is the kind, as a singular noun such
    as "share link". ``examples``: the paths or names of the first few. ``is_expected``: a standby is complete without
    them, because that is the operator's choice, or they have no effect at the source."""

    what: str
    reason: str
    count: int = 1
    examples: tuple[str, ...] = ()
    is_expected: bool = False

    def __str__(self) -> str:
        """Return a text such as ``7 share links (/a, /b, ...): exporting them requires admin:/``."""
        text = plural(self.count, self.what)
        if self.examples:
            more = ", ..." if self.count > len(self.examples) else ""
            text += f" ({', '.join(self.examples)}{more})"
        return f"{text}: {self.reason}"


class Omissions:
    """A collection of omissions in bounded memory, which is true unless it is empty."""

    def __init__(self, found: Iterable[Omission] = ()) -> None:
        self._by_cause: dict[tuple[str, str], Omission] = {}
        self.extend(found)

    def add(
        self, what: str, reason: str, example: str | None = None, *, count: int = 1, is_expected: bool = False
    ) -> None:
        """Count something that was left out. Put its path or name into ``example`` rather than into the ``reason``, so
        that equal causes are reported together. A ``count`` of 0 adds nothing."""
        self.extend([Omission(what, reason, count, () if example is None else (example,), is_expected)])

    def extend(self, found: Iterable[Omission]) -> None:
        for omission in found:
            if omission.count:
                self._merge(omission)

    def _merge(self, new: Omission) -> None:
        reason = new.reason
        if (new.what, reason) not in self._by_cause and len(self._by_cause) >= OMISSION_REASONS_MAX:
            reason = "other reasons"
        known = self._by_cause.get((new.what, reason)) or Omission(new.what, reason, 0, is_expected=True)
        examples = tuple(dict.fromkeys(known.examples + new.examples))[:OMISSION_EXAMPLES_MAX]
        is_expected = known.is_expected and new.is_expected
        self._by_cause[new.what, reason] = Omission(new.what, reason, known.count + new.count, examples, is_expected)

    def __iter__(self) -> Iterator[Omission]:
        return iter(self._by_cause.values())

    def __bool__(self) -> bool:
        return bool(self._by_cause)

    def __repr__(self) -> str:
        return f"<Omissions {self.lines()}>"

    @property
    def total(self) -> int:
        return sum(omission.count for omission in self)

    def lines(self, prefix: str = "") -> list[str]:
        """Return one line for each kind and reason, after a ``prefix`` such as "not restored: "."""
        return [f"{prefix}{omission}" for omission in self]
