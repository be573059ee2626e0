"""Mutations of valid inputs: flipped bits, deleted, duplicated or spliced ranges, and extreme lengths."""

import random
from collections.abc import Iterator, Sequence

_BOUNDARY_LENGTHS = (0, 1, 127, 128, 255, 2**15, 2**16 - 1, 2**31, 2**32 - 1, 2**62, 2**63 - 1, 2**63)
_SPECIAL_BYTES = (
    b"\x00", b"\xff", b"\xc0", b"\xdb", b"\xdd", b"\xcf", b"\xd3", b"%00", b"\r\n", b"\r\n\r\n", b"..", b"/", b"?",
    b"&", b"\xed\xa0\x80", b"-1", b"9" * 30, b"\xe2\x80\xae", b'"', b"{", b"[", b" ", b"\t",
)  # fmt: skip


def generate_inputs(seeds: Sequence[bytes], count: int, rng: random.Random) -> Iterator[bytes]:
    """Yield all seeds unchanged, then ``count`` mutations of them."""
    yield from seeds
    for _ in range(count):
        data = bytearray(rng.choice(seeds))
        for _ in range(rng.choice((1, 1, 1, 2, 3, 8))):
            data = _mutate(data, seeds, rng)
        yield bytes(data)


def _mutate(data: bytearray, seeds: Sequence[bytes], rng: random.Random) -> bytearray:
    start, stop = sorted(rng.randint(0, len(data)) for _ in range(2))
    stop = min(stop, start + 1024)
    kind = rng.randrange(9)
    if kind == 0 and data:
        data[rng.randrange(len(data))] ^= 1 << rng.randrange(8)
    elif kind == 1 and data:
        data[rng.randrange(len(data))] = rng.randrange(256)
    elif kind == 2:
        del data[start:stop]
    elif kind == 3:
        del data[start:]
    elif kind == 4:
        data[start:start] = data[start:stop]
    elif kind == 5:
        other = rng.choice(seeds)
        low, high = sorted(rng.randint(0, len(other)) for _ in range(2))
        data[start:stop] = other[low : min(high, low + 1024)]
    elif kind == 6:
        size = rng.choice((1, 2, 4, 8))
        value = rng.choice(_BOUNDARY_LENGTHS) % 2 ** (8 * size)
        data[start : start + size * rng.randrange(2)] = value.to_bytes(size, rng.choice(("big", "little")))
    elif kind == 7:
        data[start:start] = rng.choice(_SPECIAL_BYTES)
    else:
        data[start:stop] = bytes(stop - start)
    return data
