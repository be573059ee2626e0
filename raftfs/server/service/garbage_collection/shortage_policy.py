"""Decides which buckets lose how much of their expendable history (docs/design/storage.md#expendable-history).

Pruning cannot be undone, and a rejected write can be repeated, so only two things justify it: a shortage that has
lasted, and a history whose own steady growth is about to fill a disk. Nothing here reads a clock or the database.
"""

import math
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from raftfs import limits

EXPENDABLE_SHORTAGE_S_MIN: Final = 10.0  # a shortage must last this long, and as long as garbage collection takes
EXPENDABLE_USEFUL_PERCENTS_MIN: Final = 1  # of a disk; histories that together are smaller are not pruned for space
EXPENDABLE_USEFUL_BYTES: Final = 1024**3  # replaces that share on a large disk

_SLICES: Final = 3  # growth is steady if each of this many parts of a period has some; one burst can touch two
_PERIODS_IN_DELAYS: Final = (1, 2, 4, 8, 16)  # the longer ones find an application that compacts every hour
_GROWTH_RATIO_MAX: Final = 10  # a history that grows this many times slower than another is not what fills the disk


class Timing(NamedTuple):
    collection_delay_s: float  # from the pruning of a version until the leader sees its space as free

    @property
    def lasting_s(self) -> float:
        """A shorter shortage may end by itself, when the garbage is collected or another program has finished."""
        return max(self.collection_delay_s, EXPENDABLE_SHORTAGE_S_MIN)

    @property
    def forecast_s(self) -> float:
        """Covers the wait for freed space, and the time in which a new leader gathers its own evidence."""
        return self.collection_delay_s + self.lasting_s

    @property
    def memory_s(self) -> float:
        """No decision depends on older writes."""
        return max(self.lasting_s, max(_PERIODS_IN_DELAYS) * self.collection_delay_s)


class Amount(NamedTuple):
    """``size`` bytes were written, or became history, ``age_s`` ago."""

    age_s: float
    size: int


class Disk(NamedTuple):
    """A member's disk. *Usable* space is free, and not part of the reserve."""

    total_bytes: int
    reserve_bytes: int
    share: float  # of all chunks, which the member stores
    usable_bytes: int  # now; 0 if it is full
    best_usable_bytes: int  # the most within ``lasting_s``
    is_observed: bool  # for all of that time
    written_bytes: int  # what the cluster added to it in that time
    garbage_bytes: int  # will be freed without further pruning

    @property
    def useful_bytes_min(self) -> int:
        """Freeing less makes no difference to this disk."""
        return min(self.total_bytes * EXPENDABLE_USEFUL_PERCENTS_MIN // 100, EXPENDABLE_USEFUL_BYTES)

    @property
    def lasting_shortfall(self) -> int:
        """The space that was missing even at the best moment."""
        if not self.is_observed:
            return 0
        margin = self.total_bytes * limits.DOCTOR_DISK_FREE_PERCENTS_MIN // 100 - self.reserve_bytes
        if self.best_usable_bytes > max(0, margin):
            return 0
        wanted = max(margin, limits.ROOM_BYTES_MIN + self.useful_bytes_min)
        return max(0, wanted - self.best_usable_bytes - self.garbage_bytes)

    def forecast_shortfall(self, growth_bytes: float) -> int:
        """Return the space that is missing for ``growth_bytes`` more in the cluster."""
        growth = math.ceil(self.share * growth_bytes)
        if growth < self.useful_bytes_min:
            return 0
        # Space that another program has just taken may come back.
        usable = max(self.usable_bytes, self.best_usable_bytes - self.written_bytes)
        return max(0, limits.ROOM_BYTES_MIN + growth - usable - self.garbage_bytes)


class History(NamedTuple):
    """The expendable history of one bucket."""

    size: int  # what pruning all of it would free, counting one replica
    growth_bytes: float  # expected within ``forecast_s``


class Cut(NamedTuple):
    """Prune the oldest ``size`` bytes of a bucket's history. ``is_urgent``: writes fail otherwise."""

    bucket: str
    size: int
    is_urgent: bool


def forecast_growths(
    ended: Mapping[str, Sequence[Amount]], written: Sequence[Amount], timing: Timing
) -> dict[str, float]:
    """Return the bytes by which each history will grow within ``forecast_s``, if it grows steadily. What has ``ended``
    counts only as far as new data was ``written`` at the time, because a deletion alone fills no disk."""
    growths = dict.fromkeys(ended, 0.0)
    for delays in _PERIODS_IN_DELAYS:
        slice_s = delays * timing.collection_delay_s / _SLICES
        written_by_slice = _sum_by_slice(written, slice_s)
        for bucket, amounts in ended.items():
            replaced = list(map(min, _sum_by_slice(amounts, slice_s), written_by_slice, strict=True))
            steady = min(sum(replaced) / _SLICES, 2 * min(replaced))  # a burst during a trickle is not a trend
            growths[bucket] = max(growths[bucket], steady / slice_s * timing.forecast_s)
    return growths


def forecast_writes(written: Sequence[Amount], timing: Timing) -> float:
    """Return the growth that is expected if every write replaces a version."""
    return forecast_growths({"all": written}, written, timing)["all"]


def _sum_by_slice(amounts: Iterable[Amount], slice_s: float) -> list[int]:
    sums = [0] * _SLICES
    for amount in amounts:
        if 0 <= (index := int(amount.age_s / slice_s)) < _SLICES:
            sums[index] += amount.size
    return sums


def plan_cuts(disks: Iterable[Disk], histories: Mapping[str, History]) -> list[Cut]:
    """Return what to prune. The cuts of one bucket overlap, since each begins with its oldest version."""
    cuts = []
    for disk in disks:
        cuts += _relieve_lasting_shortage(disk, histories)
        cuts += _contain_growth(disk, histories)
    return cuts


def may_be_at_risk(disks: Iterable[Disk], growth_bytes_max: float) -> bool:
    """Return False if no history can be at risk, which saves measuring them."""
    return any(
        disk.lasting_shortfall or disk.forecast_shortfall(2 * growth_bytes_max) for disk in map(_assume_lasting, disks)
    )


def find_buckets_at_risk(disks: Iterable[Disk], histories: Mapping[str, History]) -> set[str]:
    """Return the buckets to warn about: those that lose history if the disks stay as they are, or growth continues."""
    further = {name: History(one.size, 2 * one.growth_bytes) for name, one in histories.items()}
    return {cut.bucket for cut in plan_cuts(map(_assume_lasting, disks), further)}


def _assume_lasting(disk: Disk) -> Disk:
    return disk._replace(best_usable_bytes=disk.usable_bytes, is_observed=True)


def _relieve_lasting_shortage(disk: Disk, histories: Mapping[str, History]) -> list[Cut]:
    sizes = _without_smallest(disk, histories)
    shortfall = disk.lasting_shortfall
    available = disk.share * sum(sizes.values())
    if available < shortfall:
        # Other data keeps the disk low. It still helps to double the space that is left, if writes then succeed.
        expected = disk.best_usable_bytes + disk.garbage_bytes
        shortfall = max(expected, limits.ROOM_BYTES_MIN - expected, disk.useful_bytes_min)
        if available < shortfall:
            return []
    return _cut_largest_first(sizes, shortfall / disk.share, is_urgent=disk.best_usable_bytes == 0)


def _contain_growth(disk: Disk, histories: Mapping[str, History]) -> list[Cut]:
    rates = [one.growth_bytes for one in histories.values()]
    slow = max(rates, default=0) / _GROWTH_RATIO_MAX
    growing = {name: one for name, one in histories.items() if one.growth_bytes > slow}
    shortfall = disk.forecast_shortfall(sum(rates))
    return _cut_largest_first(_without_smallest(disk, growing), shortfall / disk.share, is_urgent=True)


def _without_smallest(disk: Disk, histories: Mapping[str, History]) -> dict[str, int]:
    """Return the sizes of the histories, except for those that would not help even together."""
    sizes = {}
    total = 0
    for name, history in sorted(histories.items(), key=lambda item: item[1].size):
        total += history.size
        if disk.share * total >= disk.useful_bytes_min:
            sizes[name] = history.size
    return sizes


def _cut_largest_first(sizes: Mapping[str, int], wanted_bytes: float, *, is_urgent: bool) -> list[Cut]:
    cuts = []
    remaining = math.ceil(wanted_bytes)
    for name, size in sorted(sizes.items(), key=lambda item: -item[1]):
        if remaining <= 0:
            break
        cuts.append(Cut(name, min(size, remaining), is_urgent))
        remaining -= size
    return cuts
