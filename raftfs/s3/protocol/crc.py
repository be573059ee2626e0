"""CRC arithmetic: combining the CRCs of parts, and CRC-64/NVME, which no dependency provides.

Polynomials over GF(2) are reflected, as in zlib: the highest bit of a number is the coefficient of x**0.
"""

from __future__ import annotations

from typing import Final, NamedTuple


class Polynomial(NamedTuple):
    """A CRC's generator polynomial of degree ``bits``. ``value`` holds all coefficients except the highest."""

    value: int
    bits: int

    def multiply(self, a: int, b: int) -> int:
        """Return a * b modulo this polynomial."""
        product = 0
        for place in range(self.bits - 1, -1, -1):
            if a >> place & 1:
                product ^= b
            b = b >> 1 ^ (self.value if b & 1 else 0)
        return product

    def power(self, exponent: int) -> int:
        """Return x**exponent modulo this polynomial."""
        found, square = 1 << self.bits - 1, 1 << self.bits - 2
        while exponent:
            if exponent & 1:
                found = self.multiply(found, square)
            square = self.multiply(square, square)
            exponent >>= 1
        return found

    def combine(self, first: int, second: int, length: int) -> int:
        """Return the CRC of two concatenated byte strings from their CRCs. ``length`` is the size of the second."""
        return self.multiply(self.power(8 * length), first) ^ second


CRC32: Final = Polynomial(0xEDB88320, 32)
CRC32C: Final = Polynomial(0x82F63B78, 32)
CRC64NVME: Final = Polynomial(0x9A6C9329AC4BC9B5, 64)

_ONES: Final = 2**64 - 1


def _table() -> tuple[int, ...]:
    found = []
    for byte in range(256):
        for _ in range(8):
            byte = byte >> 1 ^ (CRC64NVME.value if byte & 1 else 0)
        found.append(byte)
    return tuple(found)


_TABLE: Final = _table()


class _Fold:
    """Shortens data without changing its remainder modulo the CRC-64/NVME polynomial (CRC folding).

    The data is treated as one long polynomial. Its first ``step`` bytes are removed, multiplied by the remainder of
    x**(8 * distance) and added to later bytes. Steps are chosen so that this factor has few terms; each costs a shift.
    """

    def __init__(self, step: int) -> None:
        self.step, self._mask = step, (1 << 8 * step) - 1
        way = CRC64NVME.power(8 * (step + 8))
        self._shifts = [place + 1 for place in range(64) if way >> place & 1]

    def run(self, data: bytes) -> bytes:
        """Return data with the same remainder that is shorter than ``2 * step + 8`` bytes."""
        step, kept = self.step, self.step + 8
        if len(data) < kept + step:
            return data
        window, at = int.from_bytes(data[:kept], "little"), kept
        while at + step <= len(data):
            first = window & self._mask
            window = window >> 8 * step | int.from_bytes(data[at : at + step], "little") << 64
            for shift in self._shifts:
                window ^= first << shift
            at += step
        return window.to_bytes(kept, "little") + data[at:]


_FOLDS: Final = (_Fold(8440), _Fold(256))


def crc64nvme(data: bytes, crc: int = 0) -> int:
    """Return the CRC-64/NVME of ``data``, continuing from ``crc``. Pure Python; about 50 MB/s."""
    state = crc ^ _ONES
    if len(data) > 2 * _FOLDS[-1].step:
        data = (int.from_bytes(data[:8], "little") ^ state).to_bytes(8, "little") + data[8:]
        state = 0
        for fold in _FOLDS:
            data = fold.run(data)
    for byte in data:
        state = _TABLE[(state ^ byte) & 0xFF] ^ state >> 8
    return state ^ _ONES
