"""Aborts a run that looks accidental (an unmounted disk or a mass deletion) before it changes anything. An aborted run
saves no state, so scheduled runs keep failing until the user intervenes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from typing import Final

from raftfs.client.synchronization.deletion_limit import OVERRIDE, are_hidden, excess, without_clutter
from raftfs.client.synchronization.local_sync import Stored, parents_of
from raftfs.client.synchronization.two_way.folder import Folder
from raftfs.client.synchronization.two_way.plan import Plan
from raftfs.client.synchronization.two_way.record import Known, Volume, digest_of
from raftfs.errors import InvalidRequest

_WAYS_OUT: Final = (
    f"If the files were deleted on purpose, {OVERRIDE}. To copy them back from the other side instead, run it once "
    "with --resync (Python: resync=True)"
)


def check_mounted(folder: Folder, stored: Stored, known: Mapping[str, Known], volumes: Mapping[str, Volume]) -> None:
    """Raise InvalidRequest if the sync root, or a disk mounted or linked in it, is not that of the last run."""
    below: dict[str, list[str]] = {name: [] for name in ("", *volumes)}
    for name in filter(folder.is_readable, without_clutter(known.keys() & stored.keys())):
        for above in below.keys() & {"", *parents_of(name)}:
            below[above].append(name)
    if _is_emptied(without_clutter(folder.sizes), below[""]):
        raise _stopped(f"{folder.path} is empty or has only stray files, as it is when a disk is not mounted")
    for place, before in volumes.items():
        now, names = folder.volumes.get(place), below[place]
        is_unmounted = before.is_mount and (now is None or not now.is_mount)
        if now == before or (now is None and not is_unmounted):  # the latter: a link that was removed
            continue
        missing = sum(name not in folder.sizes for name in names)
        intact = sum(folder.contents.get(name) == known[name].content for name in names)
        if (missing or is_unmounted) and 2 * intact < len(names):
            raise _stopped(
                f"{folder.path / place} is not the directory of the last run and has only {intact} of its {len(names)} "
                "files, as it is when a disk is not mounted"
            )


def check_deletions(plan: Plan, top: str, max_delete: float | None) -> None:
    """Raise InvalidRequest if a plan deletes too many files on one side. Renamed files do not count; they are
    recognized by a counterpart with the same digest, or with the same size if they consist of several chunks."""
    folder = plan.folder
    known = without_clutter(name for name in plan.record.files if name in folder.sizes or name in plan.files)
    if plan.remove_here & known and _is_emptied(without_clutter(plan.files), known):
        raise _stopped(f"raftfs:{top} is empty or has only stray files")
    there = {name: digest_of(entry) or entry.size for name, entry in plan.files.items()}
    large = {mark for mark in there.values() if isinstance(mark, int)}
    here = {
        name: folder.sizes[name] if folder.sizes[name] in large else content.removesuffix("x")
        for name, content in folder.contents.items()
    }
    for place, removed, marks, others in (
        (str(folder.path), plan.remove_here & known & here.keys(), here, there),
        (f"raftfs:{top}", plan.remove_there & known & there.keys(), there, here),
    ):
        lost = Counter(marks[name] for name in removed) - Counter(others.values())
        if reason := excess(lost.total(), len(known), max_delete, place):
            raise _stopped(reason)


def _is_emptied(present: set[str], known: Collection[str]) -> bool:
    return bool(known) and present.isdisjoint(known) and are_hidden(present)


def _stopped(reason: str) -> InvalidRequest:
    return InvalidRequest(f"{reason}: nothing was changed. {_WAYS_OUT}", outcome="not_applied")
