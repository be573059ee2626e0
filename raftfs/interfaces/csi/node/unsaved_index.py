"""The plugin's view of the node's unsaved files. The disk is accessed in a thread, and each record is read once."""

import asyncio
import logging
import os
import time
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from raftfs.common.thread_pool import to_thread
from raftfs.interfaces.mount.content.unsaved_files import UnsavedFileRecord, delete_copy, finish_deletions, read_record
from raftfs.interfaces.mount.content.unsaved_limits import list_counted, parse_name

log = logging.getLogger("raftfs.csi")


class UnsavedFile(NamedTuple):
    """``is_reported``: its copy expires; see ``unsaved_limits``."""

    record: UnsavedFileRecord
    is_reported: bool


class UnsavedIndex:
    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._by_name: dict[str, UnsavedFile] = {}
        self._lock = asyncio.Lock()

    async def by_mount_point(self) -> dict[str, list[UnsavedFile]]:
        """Return the current unsaved files of each mount point, oldest first. An unknown mount point is ""."""
        async with self._lock:
            return await to_thread(self._refresh)

    def _refresh(self) -> dict[str, list[UnsavedFile]]:
        try:
            names = sorted(os.listdir(self._directory))
        except FileNotFoundError:
            names = []
        by_name = {name: self._by_name[name] for name in names if name in self._by_name}
        found: dict[str, list[UnsavedFile]] = {}
        for name in names:
            if name not in by_name:
                self._read_into(by_name, name)
            if (file := by_name.get(name)) is not None:
                found.setdefault(file.record.mount, []).append(file)
        self._by_name = by_name
        return found

    def _read_into(self, by_name: dict[str, UnsavedFile], name: str) -> None:
        """Add a copy, unless it is still being written."""
        record = read_record(self._directory / name)
        if record is not None:
            counted = parse_name(name)
            by_name[name] = UnsavedFile(record, is_reported=counted is not None and counted.is_reported)

    async def expire(self, age_s_max: float) -> None:
        """Delete the reported copies that are older than this."""
        await to_thread(self._expire, time.time() - age_s_max)

    def _expire(self, before_s: float) -> None:
        finish_deletions(self._directory)
        for copy in list_counted(self._directory):
            if not copy.is_reported:
                continue
            directory = self._directory / copy.name
            with suppress(FileNotFoundError):  # a mount has just evicted it
                if directory.stat().st_mtime >= before_s:
                    return  # the remaining ones are newer
                delete_copy(directory)
                log.warning("deleted the expired copy of a rejected write in %s", directory)
