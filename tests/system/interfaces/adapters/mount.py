"""A FUSE mount."""

import os
import shutil
import time
from pathlib import Path
from typing import IO

_STAT_STALE_S_MAX = 0.1  # docs/how-to/mount.md


class Mount:
    def __init__(self, root: Path) -> None:
        self.root = root

    def read(self, path: str) -> bytes | None:
        try:
            return (self.root / path).read_bytes()
        except FileNotFoundError:
            return None

    def read_range(self, path: str, start: int, stop: int) -> bytes:
        with self.open(path) as file:
            file.seek(start)
            return file.read(stop - start)

    def open(self, path: str) -> IO[bytes]:
        return (self.root / path).open("rb")

    def sizes(self) -> dict[str, int]:
        time.sleep(_STAT_STALE_S_MAX)
        files = [file for file in self.root.rglob("*") if file.is_file()]
        return {str(file.relative_to(self.root)): file.stat().st_size for file in files}

    def write(self, path: str, content: bytes) -> None:
        (self.root / path).write_bytes(content)

    def append(self, path: str, data: bytes) -> None:
        with (self.root / path).open("ab") as file:
            file.write(data)

    def patch(self, path: str, offset: int, data: bytes) -> None:
        with (self.root / path).open("r+b") as file:
            file.seek(offset)
            file.write(data)

    def truncate(self, path: str, size: int) -> None:
        os.truncate(self.root / path, size)

    def copy(self, source: str, target: str) -> None:
        shutil.copyfile(self.root / source, self.root / target)

    def rename(self, source: str, target: str) -> None:
        os.rename(self.root / source, self.root / target)

    def remove(self, path: str) -> None:
        os.unlink(self.root / path)
