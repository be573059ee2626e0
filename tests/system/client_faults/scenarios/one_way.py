"""``get``, ``put`` and the one-way syncs, while a user writes, deletes and renames files in the source.

After any fault, each file in the target has its old or its new contents, and nothing is deleted before all has arrived.
"""

import itertools
from abc import abstractmethod
from contextlib import suppress
from pathlib import Path
from typing import Any, ClassVar, Final

from raftfs.client.local import durability, files, modes
from raftfs.client.synchronization import local_sync, remote_sync
from tests.system.client_faults.faults import Fault, FaultKind
from tests.system.client_faults.machine import Result
from tests.system.client_faults.scenario import Scenario, labels, require

_NAMES: Final = tuple(f"{directory}{number}" for directory in ("", "a/", "b/c/") for number in range(6))
_RESUMABLE_BYTES: Final = 1_200_000


def files_are_not_flushed() -> None:
    durability.flush_files = lambda _: None


def names_are_not_flushed() -> None:
    durability.flush_directories = lambda _: None


def downloads_overwrite_their_targets() -> None:
    open_target = files.open_download_target

    def open_in_place(local: Path, mode: int | None) -> files.DownloadTarget:
        return (
            files.DownloadTarget(local, local.open("wb")) if local.exists() and not mode else open_target(local, mode)
        )

    files.open_download_target = open_in_place


def uploads_drop_modes() -> None:
    modes.metadata_for_upload = lambda *_: {}


def local_deletions_come_first() -> None:
    find = local_sync._find_local_only_entries

    def find_and_delete(*arguments: Any) -> Any:
        scan = find(*arguments)
        for entry in reversed(scan.extra.values()):
            entry.remove_if_unchanged()
        return scan

    local_sync._find_local_only_entries = find_and_delete


def stored_deletions_come_first() -> None:
    send = local_sync._Upload.send

    async def delete_and_send(self: Any, names: list[str]) -> dict[str, int]:
        await local_sync.remove_remote_entries(self.client, [self.stored[name] for name in self.plan.extra], self.top)
        return await send(self, names)

    local_sync._Upload.send = delete_and_send


def rejected_copies_are_ignored() -> None:
    copy = remote_sync._RemoteSyncRun._try_copy_file

    async def copy_or_not(*arguments: Any) -> bool:
        with suppress(Exception):
            await copy(*arguments)
        return True

    remote_sync._RemoteSyncRun._try_copy_file = copy_or_not


class OneWay(Scenario):
    """A side is a local ``Path``, or a ``str`` in the store."""

    is_source_local: ClassVar[bool] = False
    is_target_local: ClassVar[bool] = False
    deletes: ClassVar[bool] = False
    names: ClassVar[tuple[str, ...]] = _NAMES

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.source = self.local if self.is_source_local else self.store.mkdir(f"{self.top}/source").path
        self.target = self.local if self.is_target_local else self.store.mkdir(f"{self.top}/target").path
        self._wanted: dict[str, bytes] = {}
        self._before: dict[str, bytes] = {}  # the target at the start of the round
        self._arrived: set[str] = set()  # what earlier runs of the round have finished
        self._private: set[bytes] = set()

    @abstractmethod
    def arguments(self) -> list[str | Path]: ...

    def _files(self, side: Path | str) -> dict[str, bytes]:
        return self.local_files(side) if isinstance(side, Path) else self.stored_files(side)

    def change(self) -> None:
        self._before = self._files(self.target)
        self._arrived = set()
        for name in self.rng.sample(sorted(self._wanted), len(self._wanted) // 3):
            data = self._delete(name)
            if self.rng.random() < 0.7:
                self._write(self.rng.choice(self.names), data)
        for size in (_RESUMABLE_BYTES, *itertools.repeat(None, 6)):
            data = self.new_content(size)
            if self.rng.random() < 0.3:
                self._private.add(data)
            self._write(self.rng.choice(self.names), data)

    def _write(self, name: str, data: bytes) -> None:
        is_private = data in self._private
        if isinstance(self.source, Path):
            path = self.source / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(data)
            path.chmod(0o600 if is_private else 0o644)
        else:
            metadata = {"mode": "0100600"} if is_private else {}
            self.store.write(f"{self.source}/{name}", data, parents=True, metadata=metadata)
        self._wanted[name] = data
        self.log.append(f"write {name} {labels([data])} {is_private=}")

    def _delete(self, name: str) -> bytes:
        if isinstance(self.source, Path):
            (self.source / name).unlink()
        else:
            self.store.remove(f"{self.source}/{name}")
        self.log.append(f"delete {name}")
        return self._wanted.pop(name)

    def run(self, fault: Fault | None) -> Result:
        if self.is_target_local and fault and fault.kind in (FaultKind.POWER_CUT, FaultKind.LATE_POWER_CUT):
            self._arrived = set()  # only a run that succeeds promises durable names
        return self.machine.run(self.arguments(), fault)

    def check_nothing_lost(self) -> None:
        require(self._files(self.source) == self._wanted, "the source has changed")
        found = self._files(self.target)
        for name, data in found.items():
            require(data in (self._before.get(name), self._wanted.get(name)), f"{name} has become {labels([data])}")
            require(data not in self._private or not self._target_mode(name) & 0o077, f"others can read {name}")
        arrived = {name for name, _ in found.items() & self._wanted.items()}
        require(arrived >= self._arrived, f"finished work was discarded: {sorted(self._arrived - arrived)}")
        self._arrived = arrived
        deleted = sorted(self._before.keys() - found.keys())
        require(not deleted or (self.deletes and arrived == self._wanted.keys()), f"{deleted} were deleted too early")

    def _target_mode(self, name: str) -> int:
        if isinstance(self.target, Path):
            return (self.target / name).stat().st_mode
        return int(self.store.stat(f"{self.target}/{name}").metadata.get("mode", "644"), 8)

    def check_finished(self) -> None:
        expected = self._wanted if self.deletes else self._before | self._wanted
        different = {name for name, _ in self._files(self.target).items() ^ expected.items()}
        require(not different, f"the target differs in {sorted(different)}")


_LOCAL_FAULTS: Final = tuple(kind for kind in FaultKind if kind is not FaultKind.QUOTA)


class GetFiles(OneWay):
    name = "get"
    operations = 18
    faults = _LOCAL_FAULTS
    planted_bugs = (downloads_overwrite_their_targets, names_are_not_flushed)
    is_target_local = True
    names = _NAMES[:3]

    def arguments(self) -> list[str | Path]:
        return ["get", f"{self.source}/*", f"{self.target}/"]


class GetTree(OneWay):
    name = "get-tree"
    operations = 50
    faults = _LOCAL_FAULTS
    planted_bugs = (files_are_not_flushed,)
    is_target_local = True

    def arguments(self) -> list[str | Path]:
        return ["get", "-r", f"{self.source}/.", self.target]


class PutTree(OneWay):
    name = "put-tree"
    operations = 14
    planted_bugs = (uploads_drop_modes,)
    is_source_local = True

    def arguments(self) -> list[str | Path]:
        return ["put", "-r", f"{self.source}/.", self.target]


class Mirror(OneWay):
    deletes = True

    def arguments(self) -> list[str | Path]:
        sides = [side if isinstance(side, Path) else f"raftfs:{side}" for side in (self.source, self.target)]
        return ["sync", "--delete", "--max-delete", "100", *sides]


class SyncGet(Mirror):
    name = "sync-get"
    operations = 55
    faults = _LOCAL_FAULTS
    planted_bugs = (files_are_not_flushed, local_deletions_come_first)
    is_target_local = True


class SyncPut(Mirror):
    name = "sync-put"
    operations = 14
    planted_bugs = (stored_deletions_come_first,)
    is_source_local = True


class SyncCopy(Mirror):
    name = "sync-copy"
    operations = 1
    faults = (FaultKind.QUOTA,) * 3  # it uses no local file, at which another fault could strike
    planted_bugs = (rejected_copies_are_ignored,)
