"""Flips bits in files that a running node has open, as a failing disk would."""

from __future__ import annotations

from pathlib import Path


def flip_bit_in_place(path: Path, offset: int) -> None:
    with path.open("r+b") as file:
        file.seek(offset)
        (byte,) = file.read(1)
        file.seek(offset)
        file.write(bytes([byte ^ 8]))


def flip_bit_of_marker(path: Path, marker: bytes) -> int:
    """Flip a bit in the last occurrence of ``marker`` in a file, and return its offset."""
    offset = path.read_bytes().rindex(marker)
    flip_bit_in_place(path, offset)
    return offset
