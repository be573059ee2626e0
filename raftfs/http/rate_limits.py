"""Request rate limits per token and per IP address."""

from __future__ import annotations

import asyncio
import ipaddress
from collections.abc import Hashable

from raftfs.errors import TooManyRequests
from raftfs.limits import ADDRESSES_COUNTED_MAX
from raftfs.wording import plural

_TOLERANCE_S = 1e-9  # for rounding errors


class RateLimiter:
    """A per-caller rate limiter (GCRA). A caller may burst one second's worth of requests, then continue at an even
    rate. At most ``known_max`` callers are tracked; the least recently seen one is evicted first."""

    def __init__(self, known_max: int) -> None:
        self._callers_max = known_max
        self._paid_off_s: dict[Hashable, float] = {}
        """For each caller, least recently seen first, the time at which its requests so far would have ended at the
        allowed rate. A request is rejected if it would move that time more than a second into the future."""

    def take(self, caller: Hashable, name: str, per_s: int, now_s: float) -> None:
        """Count one request at the monotonic time ``now_s``. Raise TooManyRequests, with ``name`` in the message, if
        ``caller`` exceeds ``per_s`` requests per second; 0 means unlimited."""
        if not per_s:
            return
        before_s = max(self._paid_off_s.pop(caller, now_s), now_s)
        paid_off_s = before_s + 1 / per_s
        rejected = paid_off_s > now_s + 1 + _TOLERANCE_S
        while len(self._paid_off_s) >= self._callers_max:
            del self._paid_off_s[next(iter(self._paid_off_s))]
        self._paid_off_s[caller] = before_s if rejected else paid_off_s
        if rejected:
            detail = f"rate limit exceeded: {name} is limited to {plural(per_s, 'request')} per second"
            raise TooManyRequests(detail, outcome="not_applied", retry_after_s=paid_off_s - now_s - 1)


class AddressRateLimiter:
    """Limits each IP address to ``requests_per_s``, regardless of tokens; 0 means unlimited."""

    def __init__(self, requests_per_s: int) -> None:
        self._requests_per_s, self._limiter = requests_per_s, RateLimiter(ADDRESSES_COUNTED_MAX)

    def count(self, address: str) -> None:
        """Count a request from ``address``. Raises TooManyRequests."""
        if self._requests_per_s:
            now_s = asyncio.get_running_loop().time()
            self._limiter.take(_rate_limit_key(address), address, self._requests_per_s, now_s)


def _rate_limit_key(address: str) -> str:
    """Return the address itself for IPv4, and its /64 network for IPv6, because one owner controls the whole /64."""
    if ":" not in address:
        return address
    try:
        parsed = ipaddress.IPv6Address(address)
    except ValueError:
        return address
    return str(parsed.ipv4_mapped or ipaddress.IPv6Network((parsed.packed[:8] + bytes(8), 64)))
