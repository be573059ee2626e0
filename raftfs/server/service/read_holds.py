"""The read holds of this node: the files and directories that its slow readers still need, each at one revision.

They exist in memory, so a read writes nothing and works on any member. The leader collects the holds of all members,
and records them before it prunes (``garbage_collection.hold_publisher``).
"""

import asyncio
import math
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import islice
from typing import Final, Literal, NamedTuple, TypeAlias

import msgspec
from cachetools import FIFOCache

from raftfs import limits
from raftfs.server.state.commands import ReadHold
from raftfs.server.state.history.hold_effects import Delay

READ_HOLDS_MAX: Final = 16_384  # on one node, for each kind of reader; a directory or a long path counts several times

HoldKind: TypeAlias = Literal["download", "listing", "open"]

_PATH_BYTES_PER_UNIT: Final = 128  # bounds the memory, and the report to the leader
_UNITS_OF_DIRECTORY: Final = 8  # each one is a snapshot, which every step of pruning reads
_FREE_RENEWAL_INTERVAL_S: Final = limits.OPEN_FILE_RENEWAL_S / 2


class Claim(NamedTuple):
    """A hold, and whose it is. ``token``: the caller's name, which is empty without access control."""

    hold: ReadHold
    is_directory: bool
    token: str
    kind: HoldKind

    @property
    def units(self) -> int:
        """How much it counts towards READ_HOLDS_MAX."""
        base = _UNITS_OF_DIRECTORY if self.is_directory else 1
        return base + len(self.hold.path.encode()) // _PATH_BYTES_PER_UNIT


class DelayingReader(msgspec.Struct, frozen=True, array_like=True):
    """See ``models.ReaderReport``."""

    token: str
    path: str
    age_s: int
    delays: Delay


@dataclass(slots=True)
class _Lifetime:
    started_s: float
    expires_s: float = -math.inf
    downloads: int = 0  # it lasts while there are any


class ReadHolds:
    """Each kind of reader has its own limit, of which one token gets half. Use it only on the event loop."""

    def __init__(self) -> None:
        self._claims: dict[Claim, _Lifetime] = {}  # oldest first
        self._units = Counter[tuple[HoldKind, str | None]]()  # by token; None: of all tokens
        self._free_renewals_s = FIFOCache[int, float](
            READ_HOLDS_MAX
        )  # the last one, by hash of token and hold, as paths can be long
        self.changes = 0  # how often a claim has begun or ended
        self.delaying: tuple[DelayingReader, ...] = ()  # see ``garbage_collection.hold_report``

    def __repr__(self) -> str:
        return f"<ReadHolds of {len(self._claims)} readers>"

    @contextmanager
    def holding(self, claim: Claim) -> Iterator[None]:
        """Hold for the duration of a download. Beyond the limit, it runs without a hold."""
        lifetime = self._begin(claim)
        if lifetime is None:
            yield
            return
        lifetime.downloads += 1
        try:
            yield
        finally:
            lifetime.downloads -= 1
            self._end_if_expired(claim, _now_s())

    def renew(self, claim: Claim, duration_s: float) -> bool:
        """Hold for a reader that has no request in progress. Return False at the limit."""
        lifetime = self._begin(claim)
        if lifetime is None:
            return False
        lifetime.expires_s = _now_s() + duration_s
        return True

    def take_free_renewal(self, token: str, hold: ReadHold, *, is_recorded: bool) -> bool:
        """Return True if a hold exists, but only about as often as its reader has to renew it."""
        claims = [Claim(hold, is_directory, token, "open") for is_directory in (False, True)]
        if not is_recorded and self._claims.keys().isdisjoint(claims):
            return False
        key = hash((token, hold))
        now_s = _now_s()
        if now_s - self._free_renewals_s.get(key, -math.inf) < _FREE_RENEWAL_INTERVAL_S:
            return False
        self._free_renewals_s[key] = now_s
        return True

    def release(self, claim: Claim) -> None:
        if claim in self._claims:
            self._claims[claim].expires_s = -math.inf
            self._end_if_expired(claim, _now_s())

    def ages_s(self) -> dict[Claim, float]:
        """Return the claims that have not expired, oldest first."""
        now_s = _now_s()
        for claim in [claim for claim, lifetime in self._claims.items() if lifetime.expires_s <= now_s]:
            self._end_if_expired(claim, now_s)
        return {claim: now_s - lifetime.started_s for claim, lifetime in self._claims.items()}

    @property
    def has_open_files(self) -> bool:
        return ("open", None) in self._units

    def revisions(self) -> tuple[int, ...]:
        """Return the revision of the oldest hold, if there is one. It tells the leader to request the holds."""
        return tuple(claim.hold.revision for claim in islice(self.ages_s(), 1))

    def _begin(self, claim: Claim) -> _Lifetime | None:
        if claim in self._claims:
            return self._claims[claim]
        if self._units[claim.kind, None] + claim.units > READ_HOLDS_MAX:
            return None
        if claim.token and self._units[claim.kind, claim.token] + claim.units > READ_HOLDS_MAX // 2:
            return None
        self._count(claim, claim.units)
        self._claims[claim] = _Lifetime(_now_s())
        return self._claims[claim]

    def _end_if_expired(self, claim: Claim, now_s: float) -> None:
        lifetime = self._claims[claim]
        if not lifetime.downloads and lifetime.expires_s <= now_s:
            del self._claims[claim]
            self._count(claim, -claim.units)

    def _count(self, claim: Claim, units: int) -> None:
        self.changes += 1
        for key in ((claim.kind, None), (claim.kind, claim.token)):
            self._units[key] += units
            if not self._units[key]:
                del self._units[key]


def _now_s() -> float:
    return asyncio.get_running_loop().time()
