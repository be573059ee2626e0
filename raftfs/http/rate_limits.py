"""Limits for the requests per second of a token or an IP address."""

from __future__ import annotations

import asyncio
import ipaddress
from collections.abc import Hashable

from raftfs.errors import TooManyRequests
from raftfs.limits import ADDRESSES_COUNTED_MAX
from raftfs.wording import plural

_SPARE_S = 1e-9  # tolerance for rounding errors


class RateLimiter:
    """Counts requests per caller. A caller may send the requests of one second at once, and then at an even rate (GCRA,
    as in ATM's traffic control).

    At most ``known_max`` callers are remembered. For a new one, the caller that has been silent for the longest is
    forgotten.
    """

    def __init__(self, known_max: int) -> None:
        self._known_max = known_max
        self._full_s: dict[Hashable, float] = {}
        """Caller to the time at which its past requests are paid off, at ``per_s`` requests per second. A request is
        refused if that would be more than a second ahead. The callers are in the order of their last requests."""

    def take(self, caller: Hashable, name: str, per_s: int, now_s: float) -> None:
        """Count one request of ``caller``. Raises TooManyRequests, with ``name`` in its message, if the caller
        has sent more than ``per_s`` requests per second; 0 is no limit. ``now_s`` is a monotonic time."""
        if not per_s:
            return
        before_s = max(self._full_s.pop(caller, now_s), now_s)
        full_s = before_s + 1 / per_s
        refused = full_s > now_s + 1 + _SPARE_S
        while len(self._full_s) >= self._known_max:
            del self._full_s[next(iter(self._full_s))]
        self._full_s[caller] = before_s if refused else full_s
        if refused:
            raise TooManyRequests(
                f"rate limit exceeded: {name} is limited to {plural(per_s, 'request')} per second",
                outcome="not_applied",
                retry_after_s=full_s - now_s - 1,
            )


class AddressRateLimiter:
    """Limits the requests of one IP address, whatever token they carry, to ``requests_per_s``; 0 is no limit."""

    def __init__(self, requests_per_s: int) -> None:
        self._requests_per_s, self._rates = requests_per_s, RateLimiter(ADDRESSES_COUNTED_MAX)

    def count(self, address: str) -> None:
        """Count a request from ``address``. Raises TooManyRequests."""
        if self._requests_per_s:
            now_s = asyncio.get_running_loop().time()
            self._rates.take(_network(address), address, self._requests_per_s, now_s)


def _network(address: str) -> str:
    """Return the unit that is counted for an IP address. For IPv6, that is the network of 64 bits, as its owner can use
    all 2**64 addresses."""
    if ":" not in address:
        return address
    try:
        found = ipaddress.IPv6Address(address)
    except ValueError:
        return address
    return str(found.ipv4_mapped or ipaddress.IPv6Network((found.packed[:8] + bytes(8), 64)))
