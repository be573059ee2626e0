"""A disk cache for the mounts of a checker, whose files are corrupted while it runs."""

import os
import random
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

_POLL_S = 0.1
_DAMAGE_CHANCE = 0.1  # per poll


class SharedCache:
    """``option`` is the mount option. ``uses`` is a lower bound of the reads from the cache."""

    def __init__(self, directory: Path) -> None:
        self.option = f"cache_dir={directory},cache_size=64M"  # small, so that chunks are evicted
        self.uses = 0
        self._directory = directory
        self._random = random.Random(0)
        self._marked: set[Path] = set()

    def poll(self) -> None:
        """Count the files whose mtime a mount has set since the last call, and sometimes damage one."""
        files = list(self._directory.glob("*/*.chunk"))
        self._marked &= set(files)
        for file in files:
            status = file.stat()
            if status.st_mtime:
                # A write alone does not set the atime.
                self.uses += file in self._marked and status.st_atime_ns == status.st_mtime_ns
                os.utime(file, (0, 0))
                self._marked.add(file)
        if files and self._random.random() < _DAMAGE_CHANCE:
            self._damage(self._random.choice(files))

    def _damage(self, file: Path) -> None:
        self._marked.discard(file)
        offset = self._random.randint(0, file.stat().st_size)
        match self._random.randrange(3):
            case 0:
                file.unlink()
            case 1:
                os.truncate(file, offset)
            case _:
                with file.open("r+b") as opened:
                    os.pwrite(opened.fileno(), bytes(100), offset)


@contextmanager
def shared_cache(directory: Path) -> Iterator[SharedCache]:
    cache = SharedCache(directory)
    done = threading.Event()

    def poll_until_done() -> None:
        while not done.wait(_POLL_S):
            with suppress(FileNotFoundError):  # a mount has evicted the file
                cache.poll()

    thread = threading.Thread(target=poll_until_done, daemon=True)
    thread.start()
    try:
        yield cache
    finally:
        done.set()
        thread.join()
