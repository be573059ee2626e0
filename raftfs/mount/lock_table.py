"""Byte-range locks on one file, with POSIX semantics."""

from __future__ import annotations

from typing import Literal, NamedTuple, TypeAlias

LockType: TypeAlias = Literal["read", "write", "none"]


class Target(NamedTuple):
    """The file to lock: by ``inode``, or by ``path`` if there is no inode. ``revision``: a revision at which the file
    was at ``path``, in case it has since been moved or deleted."""

    path: str
    inode: int | None = None
    revision: int | None = None

    @property
    def key(self) -> str | int:
        """A value that is equal for all targets that share their locks."""
        return self.path if self.inode is None else self.inode


class Lock(NamedTuple):
    """A lock on the bytes [start, stop), or with ``kind`` "none", a request to unlock them."""

    owner: int
    kind: LockType
    start: int
    stop: int

    def overlaps(self, other: Lock) -> bool:
        return self.start < other.stop and other.start < self.stop

    def excludes(self, other: Lock) -> bool:
        kinds = (self.kind, other.kind)
        return self.owner != other.owner and self.overlaps(other) and "write" in kinds and "none" not in kinds


def with_lock(locks: list[Lock], asked: Lock) -> list[Lock]:
    """Return the locks after a non-conflicting request, which replaces its owner's existing locks in that range."""
    after = [] if asked.kind == "none" else [asked]
    for lock in locks:
        if lock.owner != asked.owner or not lock.overlaps(asked):
            after.append(lock)
        else:
            rests = (lock._replace(stop=asked.start), lock._replace(start=asked.stop))
            after += [rest for rest in rests if rest.start < rest.stop]
    return after
