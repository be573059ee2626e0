"""Which earlier states a token for one directory may read: those of the present owner of its name.

Steps are numbered from 1, and a step stands for the state after it.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from tests.system.exposure.model import bucket_of, is_bucket, is_within


class Tenure(NamedTuple):
    """The past of the directory at a path. The rules leave the steps open that are allowed, but not required."""

    inode: int | None
    required: frozenset[int] = frozenset()
    allowed: frozenset[int] = frozenset()


@dataclass
class Past:
    _tenures: list[dict[str, Tenure]] = field(default_factory=list)
    """By step, and then by the path of each directory."""
    _reused: list[str] = field(default_factory=list)
    _is_restore: bool = False
    _is_atomic: bool = True

    def note_reuse(self, top: str) -> None:
        """The current step has deleted this directory, so whatever is at or below its path afterwards is new."""
        self._reused.append(top)

    def note_restore(self, *, is_atomic: bool) -> None:
        """The current step brings directories back. Unless it is atomic, it may delete the present ones first."""
        self._is_restore = True
        self._is_atomic = is_atomic

    def finish_step(self, inodes: Mapping[str, int | None]) -> None:
        """``inodes`` identifies the directory that is now at each path."""
        step = len(self._tenures) + 1
        tenures = {}
        for path, inode in inodes.items():
            earlier = self._inherited_tenure(path, inode)
            tenures[path] = Tenure(inode, earlier.required | {step}, earlier.allowed | {step})
        self._tenures.append(tenures)
        self._reused = []
        self._is_restore = False
        self._is_atomic = True

    def _inherited_tenure(self, path: str, inode: int | None) -> Tenure:
        if any(is_within(path, top) for top in self._reused):
            return Tenure(inode)
        previous = self._tenures[-1].get(path) if self._tenures else None
        if previous is not None and previous.inode == inode:
            return previous

        earlier = [tenures[path] for tenures in reversed(self._tenures) if path in tenures]
        own = next((one for one in earlier if one.inode == inode), None)
        if own is None and self._is_restore:  # a copy of any earlier directory
            own = Tenure(inode, allowed=frozenset(range(1, len(self._tenures) + 1)))
        elif own is None:
            own = Tenure(inode)
        for other in reversed(earlier):  # those that have replaced it had the same owner
            if other.allowed & own.allowed:
                own = own._replace(allowed=own.allowed | other.allowed)
        if previous is None:
            return own
        required = previous.required if self._is_atomic else frozenset()
        return Tenure(inode, required, previous.allowed | own.allowed)

    def required_steps(self, scope: str) -> list[int]:
        """Return the steps that every token for this directory can read."""
        tenures = self._tenures[-1]
        if scope not in tenures:
            return []
        return sorted(tenures[scope].required & tenures[bucket_of(scope)].required)

    def hidden_steps(self, scope: str, created: int) -> list[int]:
        """Return the steps that a token for this path must not read, if the step ``created`` has created it.

        A token that has seen a directory may keep its past while the name is unused, to restore it. So may one for a
        prefix in a bucket, because deleting the last key through S3 removes the directory.
        """
        owners = self._tenures[created - 1 :]
        if is_bucket(scope) and scope in self._tenures[-1]:
            owners = owners[-1:]
        allowed = {step for tenures in owners if scope in tenures for step in tenures[scope].allowed}
        return [step for step, tenures in enumerate(self._tenures, 1) if scope in tenures and step not in allowed]
