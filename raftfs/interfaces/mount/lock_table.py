"""Byte-range locks on one file, with POSIX semantics."""

from typing import Literal, NamedTuple, TypeAlias

LockType: TypeAlias = Literal["read", "write", "none"]


class FileLockTarget(NamedTuple):
    """The file to lock: by ``inode``, or by ``path`` if there is no inode. ``revision``: a revision at which the file
    was at ``path``, in case it has since been moved or deleted."""

    path: str
    inode: int | None = None
    revision: int | None = None

    @property
    def key(self) -> str | int:
        """A key that is equal for all targets that refer to the same locked file."""
        return self.path if self.inode is None else self.inode


class RangeLock(NamedTuple):
    """A lock on the bytes [start, stop), or with ``kind`` "none", a request to unlock them."""

    owner: int
    kind: LockType
    start: int
    stop: int

    def overlaps(self, other: RangeLock) -> bool:
        return self.start < other.stop and other.start < self.stop

    def conflicts_with(self, other: RangeLock) -> bool:
        kinds = (self.kind, other.kind)
        return self.owner != other.owner and self.overlaps(other) and "write" in kinds and "none" not in kinds


def locks_after_request(locks: list[RangeLock], requested: RangeLock) -> list[RangeLock]:
    """Return the locks after a non-conflicting request, which replaces its owner's existing locks in that range."""
    after = [] if requested.kind == "none" else [requested]
    for lock in locks:
        if lock.owner != requested.owner or not lock.overlaps(requested):
            after.append(lock)
        else:
            remainders = (lock._replace(stop=requested.start), lock._replace(start=requested.stop))
            after += [rest for rest in remainders if rest.start < rest.stop]
    return after
