"""Arrays that a process shares with the children that it forks later. They start as zeros, and take memory only where
they are written. An element is read and written in one instruction, so nobody sees half of a number."""

import mmap

_NUMBER_BYTES = 8


def shared_bytes(length: int) -> memoryview:
    return memoryview(mmap.mmap(-1, length))


def shared_integers(length: int) -> memoryview:
    return shared_bytes(length * _NUMBER_BYTES).cast("q")


def shared_floats(length: int) -> memoryview[float]:
    return shared_bytes(length * _NUMBER_BYTES).cast("d")
