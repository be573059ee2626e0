"""CRC arithmetic: combining the CRCs of parts, and CRC-64/NVME, which no dependency provides.

Polynomials over GF(2) are reflected, as in zlib: the highest bit of a number is the coefficient of x**0.
"""

from __future__ import annotations

from typing import Final, NamedTuple


class CrcPolynomial(NamedTuple):
    """A CRC's generator polynomial of degree ``bits``. ``value`` holds all coefficients except the highest."""

    value: int
    bits: int

    def multiply(self, a: int, b: int) -> int:
        """Return a * b modulo this polynomial."""
        product = 0
        for bit in range(self.bits - 1, -1, -1):
            if a >> bit & 1:
                product ^= b
            b = b >> 1 ^ (self.value if b & 1 else 0)
        return product

    def power_of_x(self, exponent: int) -> int:
        """Return x**exponent modulo this polynomial."""
        found, square = 1 << self.bits - 1, 1 << self.bits - 2
        while exponent:
            if exponent & 1:
                found = self.multiply(found, square)
            square = self.multiply(square, square)
            exponent >>= 1
        return found

    def combine_crcs(self, first: int, second: int, length: int) -> int:
        """Return the CRC of two concatenated byte strings from their CRCs. ``length`` is the size of the second."""
        return self.multiply(self.power_of_x(8 * length), first) ^ second


CRC32: Final = CrcPolynomial(0xEDB88320, 32)
CRC32C: Final = CrcPolynomial(0x82F63B78, 32)
CRC64NVME: Final = CrcPolynomial(0x9A6C9329AC4BC9B5, 64)

_ALL_ONES: Final = 2**64 - 1


def _build_lookup_table() -> tuple[int, ...]:
    found = []
    for byte in range(256):
        for _ in range(8):
            byte = byte >> 1 ^ (CRC64NVME.value if byte & 1 else 0)
        found.append(byte)
    return tuple(found)


_LOOKUP_TABLE: Final = _build_lookup_table()


class _FoldingStage:
    """Shortens data without changing its remainder modulo the CRC-64/NVME polynomial (CRC folding).

    The data is treated as one long polynomial. Its first ``step`` bytes are removed, multiplied by the remainder of
    x**(8 * distance) and added to later bytes. Steps are chosen so that this factor has few terms; each costs a shift.
    """

    def __init__(self, step: int) -> None:
        self.step, self._mask = step, (1 << 8 * step) - 1
        factor = CRC64NVME.power_of_x(8 * (step + 8))
        self._shifts = [bit + 1 for bit in range(64) if factor >> bit & 1]

    def shorten(self, data: bytes) -> bytes:
        """Return data with the same remainder that is shorter than ``2 * step + 8`` bytes."""
        step, width = self.step, self.step + 8
        if len(data) < width + step:
            return data
        window, offset = int.from_bytes(data[:width], "little"), width
        while offset + step <= len(data):
            first = window & self._mask
            window = window >> 8 * step | int.from_bytes(data[offset : offset + step], "little") << 64
            for shift in self._shifts:
                window ^= first << shift
            offset += step
        return window.to_bytes(width, "little") + data[offset:]


_FOLDING_STAGES: Final = (_FoldingStage(8440), _FoldingStage(256))


def crc64nvme(data: bytes, crc: int = 0) -> int:
    """Return the CRC-64/NVME of ``data``, continuing from ``crc``. Pure Python; about 50 MB/s."""
    state = crc ^ _ALL_ONES
    if len(data) > 2 * _FOLDING_STAGES[-1].step:
        data = (int.from_bytes(data[:8], "little") ^ state).to_bytes(8, "little") + data[8:]
        state = 0
        for fold in _FOLDING_STAGES:
            data = fold.shorten(data)
    for byte in data:
        state = _LOOKUP_TABLE[(state ^ byte) & 0xFF] ^ state >> 8
    return state ^ _ALL_ONES
