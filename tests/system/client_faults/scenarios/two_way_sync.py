"""``sync --both``, while one user writes, deletes and renames local files, and another does so in the store.

Content is alive until a user replaces or deletes it. A side that has had live content must keep it, under any name.
"""

import os
from pathlib import Path
from typing import Any, Final

from raftfs.client.synchronization.two_way.folder import LocalSyncTree
from raftfs.client.synchronization.two_way.side import Side
from tests.fault_injection.overrides import override
from tests.system.client_faults.faults import Fault
from tests.system.client_faults.machine import Result
from tests.system.client_faults.scenario import Scenario, labels, require

_DIRECTORIES: Final = ("", "a/", "b/", "c/")
_NAMES: Final = tuple(f"{directory}{number}" for directory in _DIRECTORIES for number in range(8))


def flush_nothing() -> None:
    override(os, fsync=lambda descriptor: None, posix_fadvise=lambda *arguments: None)


def record_unflushed_uploads() -> None:
    override(LocalSyncTree, flush_changes=lambda tree: None)


def delete_first() -> None:
    add = Side.add

    async def delete_and_add(side: Side) -> None:
        side._changes.moves.clear()
        await side.delete_rest()
        await add(side)

    override(Side, add=delete_and_add)


class TwoWaySync(Scenario):
    name = "sync-both"
    operations = 110
    planted_bugs = (flush_nothing, record_unflushed_uploads, delete_first)

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._alive: set[bytes] = set()
        self._private: set[bytes] = set()
        self._seen_here: set[bytes] = set()
        self._seen_there: set[bytes] = set()
        self._unflushed: set[bytes] = set()  # a power cut may take these, until the store has them

    def change(self) -> None:
        for is_local in (True, False):
            files = self.local_files() if is_local else self.stored_files()
            for _ in range(self.rng.randint(4, 8)):
                actions = [self._write, self._write, self._write, self._rename, self._rename, self._delete]
                action = self.rng.choice(actions) if files else self._write
                action(files, is_local)
        self._seen_here = set(self.local_files().values())
        self._seen_there = set(self.stored_files().values())

    def change_without_flush(self) -> None:
        files = self.local_files()
        self._unflushed = {self._write(files, is_local=True) for _ in range(2)}
        self._seen_here &= set(files.values())

    def _local_path(self, name: str) -> Path:
        path = self.local / name
        path.parent.mkdir(exist_ok=True)
        return path

    def _write(self, files: dict[str, bytes], is_local: bool) -> bytes:
        name = self.rng.choice(_NAMES)
        data = self.new_content()
        is_private = self.rng.random() < 0.3
        if is_local:
            self._local_path(name).write_bytes(data)
            if is_private:
                self._local_path(name).chmod(0o600)
        else:
            metadata = {"mode": "0100600"} if is_private else {}
            self.store.write(f"{self.top}/{name}", data, parents=True, metadata=metadata)
        self._alive.discard(files.get(name))
        files[name] = data
        self._alive.add(data)
        if is_private:
            self._private.add(data)
        self.log.append(f"write {name} {labels([data])} {is_local=} {is_private=}")
        return data

    def _rename(self, files: dict[str, bytes], is_local: bool) -> None:
        name = self.rng.choice(sorted(files))
        new = self.rng.choice([other for other in _NAMES if other != name])
        if is_local:
            self._local_path(name).replace(self._local_path(new))
        else:
            self.store.rename(f"{self.top}/{name}", f"{self.top}/{new}", replace=True, parents=True)
        self._alive.discard(files.get(new))
        files[new] = files.pop(name)
        self.log.append(f"rename {name} to {new} {labels([files[new]])} {is_local=}")

    def _delete(self, files: dict[str, bytes], is_local: bool) -> None:
        name = self.rng.choice(sorted(files))
        if is_local:
            self._local_path(name).unlink()
        else:
            self.store.remove(f"{self.top}/{name}")
        self._alive.discard(files.pop(name))
        self.log.append(f"delete {name} {is_local=}")

    def run(self, fault: Fault | None) -> Result:
        return self.machine.run(["sync", "--both", "--max-delete", "100", self.local, f"raftfs:{self.top}"], fault)

    def check_nothing_lost(self) -> None:
        here = set(self.local_files().values())
        there = set(self.stored_files().values())
        self._seen_there |= there
        self._seen_here |= self._unflushed & there
        lost = (self._seen_there & self._alive) - there
        require(not lost, f"the store has lost {labels(lost)}")
        lost = (self._seen_here & self._alive) - here
        require(not lost, f"the local directory has lost {labels(lost)}")
        trash = set(self.local_files(self.machine.disk.path / "state/raftfs/trash").values())
        lost = self._seen_here - here - trash
        require(not lost, f"the trash lacks {labels(lost)}")

    def check_finished(self) -> None:
        here = self.local_files()
        different = {name for name, _ in here.items() ^ self.stored_files().items()}
        require(not different, f"the sides differ in {sorted(different)}")
        for name, data in here.items():
            if data in self._private:
                stored_mode = int(self.store.stat(f"{self.top}/{name}").metadata.get("mode", "644"), 8)
                require(not stored_mode & 0o077, f"others can read {name} in the store")
                require(not (self.local / name).stat().st_mode & 0o077, f"others can read the local {name}")
