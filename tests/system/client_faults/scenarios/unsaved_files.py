"""A quota rejects changes on a mount, and ``raftfs mount save`` recovers them. A fault strikes either process."""

import itertools
import os
import re
import shutil
import signal
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from raftfs.common.disk import fsync
from raftfs.interfaces.mount.content.file_content import FileContent
from raftfs.interfaces.mount.content.unsaved_files import PARTIAL_FILE, UnsavedFileRecord, list_unsaved
from raftfs.interfaces.mount.content.unsaved_writer import LocalCopy
from tests.fault_injection.nemesis.machine import run_program
from tests.interfaces.mount.conftest import skip_unless_mountable
from tests.support.clusters import wait_until
from tests.system.client_faults.faults import Fault, FaultKind
from tests.system.client_faults.machine import Command, Result
from tests.system.client_faults.scenario import Scenario, require

_OPTIONS: Final = "buffer_size=32M,unsaved_size=1G"
_LARGE_BYTES: Final = 17 * 1024**2  # with these options, a copy of such a file has only the changes
# An interrupted mount would keep the first half of an edit, which the checks do not model.
_CHANCE_TO_STRIKE_THE_MOUNT: Final = {FaultKind.QUOTA: 0.0, FaultKind.INTERRUPT: 0.0, FaultKind.LATE_POWER_CUT: 0.9}
_VERDICT: Final = re.compile(r" (could not be saved|is lost): ")


def record_without_flushing_the_data() -> None:
    def flush_all_but_data(descriptor: int) -> None:
        if Path(f"/proc/self/fd/{descriptor}").readlink().name != PARTIAL_FILE:
            os.fsync(descriptor)

    fsync.sync_disposable = flush_all_but_data


def present_changes_as_the_file() -> None:
    async def fetch_nothing(*_: object) -> list[object]:
        return []

    FileContent._try_fetch = fetch_nothing
    LocalCopy.missing_bytes = lambda _: 0


@dataclass
class _Edit:
    name: str
    mode: str  # for ``open``
    data: bytes
    offset: int = 0
    is_kept: bool = False  # the mount has logged that it has a copy

    def apply(self, before: bytes) -> bytes:
        if self.mode == "ab":
            return before + self.data
        if self.mode == "wb":
            return self.data
        return before[: self.offset] + self.data + before[self.offset + len(self.data) :]


class UnsavedFiles(Scenario):
    name = "unsaved-files"
    operations = 50
    planted_bugs = (record_without_flushing_the_data, present_changes_as_the_file)

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        skip_unless_mountable()
        self._mount_point = self.machine.scratch / "mount"
        self._mount_point.mkdir()
        self._before: dict[str, bytes] = {}
        self._edits: list[_Edit] = []
        self._has_edited = False
        self.store.write(f"{self.top}/large", self.new_content(_LARGE_BYTES))

    def change(self) -> None:
        for name in ("log", "document"):
            self.store.write(f"{self.top}/{name}", self.new_content(10))
        self._before = self.stored_files()
        self._edits = [  # each makes its file longer
            _Edit("log", "ab", self.new_content()),
            _Edit("log", "ab", self.new_content()),
            _Edit("document", "wb", self.new_content()),
            _Edit("large", self.rng.choice(["ab", "r+b"]), self.new_content(), len(self._before["large"]) - 10),
        ]
        self.rng.shuffle(self._edits)
        self._has_edited = False

    def run(self, fault: Fault | None) -> Result:
        if not self._has_edited:
            self._has_edited = True
            if fault is not None and self.rng.random() < _CHANCE_TO_STRIKE_THE_MOUNT.get(fault.kind, 0.5):
                result = self._edit_on_a_mount(fault)
                return Result(result.status or 1, result.output, result.operations)  # nothing is saved yet
            self._edit_on_a_mount(None)
        for record in self._records():
            if record.state == "damaged":  # as its message advises; ``check_nothing_lost`` has seen it
                shutil.rmtree(record.copy)
        return self.machine.run(["mount", "save"], fault)

    def _edit_on_a_mount(self, fault: Fault | None) -> Result:
        quotas = self.store.admin.quotas
        bytes_max = quotas.show(self.top).bytes_max
        quotas.set(self.top, bytes_max=1)
        mount = self.machine.start(["mount", "--foreground", "-o", _OPTIONS, f":{self.top}", self._mount_point], fault)
        try:
            wait_until("the mount", lambda: not mount.is_running or "mounted /" in mount.output())
            for number, edit in enumerate(self._edits):
                self._make_edit(mount, edit, number)
            mount.send_signal(signal.SIGTERM)
            result = mount.wait()
        finally:
            run_program("umount", "--lazy", str(self._mount_point), check=False)
        for edit, verdict in zip(self._edits, _VERDICT.findall(result.output), strict=False):
            edit.is_kept = verdict != "is lost"
        require(fault or all(edit.is_kept for edit in self._edits), "an undisturbed mount has kept no copy")
        quotas.set(self.top, bytes_max=bytes_max)
        return result

    def _make_edit(self, mount: Command, edit: _Edit, number: int) -> None:
        def open_existing(path: str, flags: int) -> int:  # the directory may no longer be mounted
            return os.open(path, flags & ~os.O_CREAT)

        with suppress(OSError), open(self._mount_point / edit.name, edit.mode, opener=open_existing) as file:
            file.seek(edit.offset)
            file.write(edit.data)
        wait_until("a copy", lambda: not mount.is_running or len(_VERDICT.findall(mount.output())) > number)

    def _records(self) -> list[UnsavedFileRecord]:
        return list(list_unsaved(self.machine.disk.path / "state/raftfs/unsaved"))

    def _is_result_of_edits(self, name: str, data: bytes) -> bool:
        """Return True if some of the file's edits, each applied once and in order, give this data."""
        edits = [edit for edit in self._edits if edit.name == name]
        for chosen in itertools.product([False, True], repeat=len(edits)):
            expected = self._before[name]
            for edit in itertools.compress(edits, chosen):
                expected = edit.apply(expected)
            if data == expected:
                return True
        return False

    def check_nothing_lost(self) -> None:
        stored = self.stored_files()
        require(stored.keys() == self._before.keys(), f"the store has {sorted(stored)}")
        for name, data in stored.items():
            require(self._is_result_of_edits(name, data), f"no program wrote the stored {name}")
        copies = []
        for record in self._records():
            if record.file is not None:
                copies.append(record.file.read_bytes())
                require(self._is_result_of_edits(record.file.name, copies[-1]), f"{record.file} is not the file")
            elif record.state == "changes":
                copies.append((record.copy / PARTIAL_FILE).read_bytes())
        for edit in self._edits:
            is_found = any(edit.data in data for data in (stored[edit.name], *copies))
            require(is_found or not edit.is_kept, f"a change of {edit.name} that the mount had kept is lost")

    def check_finished(self) -> None:
        require(not self._records(), "copies remain")  # so ``check_nothing_lost`` has found the changes in the store
