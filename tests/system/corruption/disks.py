"""The file system on which a test corrupts data."""

from dataclasses import dataclass
from pathlib import Path

from tests.support.corruption import flip_bit_in_place, flip_bit_on_disk

DEFAULT = "default"
"""The file system of the temporary directory, which needs no root."""


@dataclass(frozen=True)
class Disk:
    directory: Path
    file_system: str

    @property
    def has_read_errors(self) -> bool:
        """Whether a flipped bit makes its block unreadable."""
        return self.file_system == "btrfs"

    def flip_bit(self, path: Path, offset: int) -> None:
        if self.file_system == DEFAULT:
            flip_bit_in_place(path, offset)
        else:
            flip_bit_on_disk(path, offset)

    def describe(self, path: Path, offset: int, wrong_bytes: str) -> str:
        """Return the start of the message for a flipped bit at ``offset``; ``wrong_bytes`` if it can be read."""
        if self.has_read_errors:
            return f"{path} is corrupt at offset {offset - offset % 4096}: it cannot be read"
        return wrong_bytes
