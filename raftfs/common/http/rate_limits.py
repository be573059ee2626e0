"""Request rate limits per token and per IP address."""

import asyncio
import ipaddress
from collections.abc import Hashable
from typing import Literal, TypeAlias

lazy from cachetools import FIFOCache

from raftfs.common.wording import plural
from raftfs.common.workers import current_worker
from raftfs.common.workers.time_table import SharedTimeTable
from raftfs.errors import TooManyRequests
from raftfs.limits import ADDRESSES_COUNTED_MAX

Allowance: TypeAlias = Literal["requests", "renewals", "holds"]
"""Each is counted separately against a caller's limit, so that none can starve the others."""

_TOLERANCE_S = 1e-9  # for rounding errors


class RateLimiter:
    """A per-caller rate limiter (GCRA). A caller may burst one second's worth of requests, then continue at an even
    rate. At most ``known_max`` callers are tracked; the least recently seen one is evicted first. With
    ``shared``, the callers are tracked there instead, together with those of other workers."""

    def __init__(self, known_max: int, shared: SharedTimeTable | None = None) -> None:
        self._is_shared = shared is not None
        self._paid_off_s = shared or FIFOCache[Hashable, float](known_max)
        """For each caller, the time at which its requests so far would have ended at the allowed rate. A request is
        rejected if it would move that time more than a second into the future."""

    def take(self, caller: Hashable, name: str, per_s: int, now_s: float) -> None:
        """Count one request at the monotonic time ``now_s``. Raise TooManyRequests, with ``name`` in the message, if
        ``caller`` exceeds ``per_s`` requests per second; 0 means unlimited."""
        if not per_s:
            return
        before_s = max(self._paid_off_s.get(caller, now_s), now_s)
        paid_off_s = before_s + 1 / per_s
        rejected = paid_off_s > now_s + 1 + _TOLERANCE_S
        if not rejected:
            self._paid_off_s[caller] = paid_off_s
        elif not self._is_shared:  # there, this could undo another worker's update
            self._paid_off_s[caller] = before_s  # marks the caller as recently seen
        if rejected:
            detail = f"rate limit exceeded: {name} is limited to {plural(per_s, 'request')} per second"
            raise TooManyRequests(detail, outcome="not_applied", retry_after_s=paid_off_s - now_s - 1)


class AddressRateLimiter:
    """Limits each IP address to ``requests_per_s``, regardless of tokens; 0 means unlimited. In a worker, which
    must have only one such limiter, the requests of all workers count."""

    def __init__(self, requests_per_s: int) -> None:
        worker = current_worker()
        self._requests_per_s = requests_per_s
        self._limiter = RateLimiter(ADDRESSES_COUNTED_MAX, None if worker is None else worker.group.address_rates)

    def count(self, address: str, allowance: Allowance = "requests") -> None:
        """Count a request from ``address``. Raises TooManyRequests."""
        if self._requests_per_s:
            now_s = asyncio.get_running_loop().time()
            key = _rate_limit_key(address)
            if allowance != "requests":
                key += f" {allowance}"
            self._limiter.take(key, address, self._requests_per_s, now_s)


def _rate_limit_key(address: str) -> str:
    """Return the address itself for IPv4, and its /64 network for IPv6, because one owner controls the whole /64."""
    if ":" not in address:
        return address
    try:
        parsed = ipaddress.IPv6Address(address)
    except ValueError:
        return address
    return str(parsed.ipv4_mapped or ipaddress.IPv6Network((parsed.packed[:8] + bytes(8), 64)))
