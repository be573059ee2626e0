"""Decides which local copies of unsaved files to delete, for mounts whose ``Budget`` limits them.

Only a *reported* copy is ever deleted: the store rejected its data, and ``close`` or ``fsync`` fails for it. A
*retained* copy may be all that is left of a file whose ``close`` succeeded, or of writes that an outage interrupted.

A copy's directory name ends with all that the decisions need, so mounts share no other state and read no records.
Copies without that suffix, from mounts without limits or from older releases, are neither counted nor deleted.
"""

import hashlib
import math
import os
import re
from collections import defaultdict, deque
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

from raftfs.interfaces.mount.content.budget import Budget

UNSAVED_COPIES_MAX: Final = 1000  # per mount point that limits the size of its local copies
UNSAVED_TOTAL_COPIES_MAX: Final = 10_000  # for all such mount points together

_NAME: Final = re.compile(r"[^.]+\.(?P<owner>[0-9a-f]{12})\.(?P<size>[0-9]+)\.(?P<kind>reported|retained)")


class CountedCopy(NamedTuple):
    """``name``: of its directory; it starts with the time. ``owner`` stands for the mount point."""

    name: str
    owner: str
    disk_bytes: int
    is_reported: bool


@dataclass
class _Usage:
    """``reported``: the copies that can be deleted, oldest first."""

    disk_bytes: int = 0
    count: int = 0
    reported: deque[CountedCopy] = field(default_factory=deque)

    def add(self, copy: CountedCopy) -> None:
        self.disk_bytes += copy.disk_bytes
        self.count += 1

    def remove(self, copy: CountedCopy) -> None:
        self.disk_bytes -= copy.disk_bytes
        self.count -= 1

    def share_of_mount(self, budget: Budget) -> float:
        """Return the used fraction of the tighter limit, on bytes or on copies."""
        return max(_share(self.disk_bytes, budget.unsaved_size), self.count / UNSAVED_COPIES_MAX)

    def share_of_total(self, budget: Budget) -> float:
        return max(_share(self.disk_bytes, budget.unsaved_total_size), self.count / UNSAVED_TOTAL_COPIES_MAX)


def _share(used_bytes: int, bytes_max: int | None) -> float:
    if bytes_max is None:
        return 0.0
    return used_bytes / bytes_max if bytes_max else math.inf


def owner_of(mount: str) -> str:
    return hashlib.sha256(os.fsencode(mount)).hexdigest()[:12]


def name_suffix(owner: str, disk_bytes: int, *, is_reported: bool) -> str:
    kind = "reported" if is_reported else "retained"
    return f".{owner}.{disk_bytes}.{kind}"


def parse_name(name: str) -> CountedCopy | None:
    found = _NAME.fullmatch(name)
    if found is None:
        return None
    return CountedCopy(name, found["owner"], int(found["size"]), found["kind"] == "reported")


def list_counted(directory: Path) -> list[CountedCopy]:
    """Return the copies that count towards the limits, oldest first, including incomplete ones. May raise OSError."""
    try:
        names = sorted(os.listdir(directory))
    except FileNotFoundError:
        return []
    return [copy for name in names if (copy := parse_name(name)) is not None]


def choose_evictions(older: Iterable[CountedCopy], new: CountedCopy, budget: Budget) -> list[CountedCopy]:
    """Return the reported copies to delete so that ``new`` fits, which may include ``new``. For the total limit, the
    mount that uses the most loses its copies first."""
    alone = _Usage(new.disk_bytes, count=1)
    if new.is_reported and max(alone.share_of_mount(budget), alone.share_of_total(budget)) > 1:
        return [new]
    total = _Usage()
    by_owner = defaultdict[str, _Usage](_Usage)
    for copy in (*older, new):
        total.add(copy)
        by_owner[copy.owner].add(copy)
        if copy.is_reported:
            by_owner[copy.owner].reported.append(copy)
    own = by_owner[new.owner]
    evicted: list[CountedCopy] = []

    def evict_oldest(usage: _Usage) -> None:
        oldest = usage.reported.popleft()
        usage.remove(oldest)
        total.remove(oldest)
        evicted.append(oldest)

    while own.reported and own.share_of_mount(budget) > 1:
        evict_oldest(own)
    while total.share_of_total(budget) > 1 and (owners := [one for one in by_owner.values() if one.reported]):
        evict_oldest(max(owners, key=lambda usage: usage.share_of_total(budget)))
    return evicted


def can_retain_more(copies: Iterable[CountedCopy], owner: str, budget: Budget) -> bool:
    """Return False if the copies that cannot be deleted have reached a limit."""
    own = _Usage()
    total = _Usage()
    for copy in copies:
        if not copy.is_reported:
            total.add(copy)
            if copy.owner == owner:
                own.add(copy)
    return max(own.share_of_mount(budget), total.share_of_total(budget)) < 1
