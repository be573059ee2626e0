"""A lease as it is stored, and a client's claim to hold one."""

from __future__ import annotations

import msgspec


class Claim(msgspec.Struct, frozen=True, array_like=True):
    """A client's claim to hold the lease ``name``: ``token`` is the fencing token that it got with the lease."""

    name: str
    token: int


class Lease(msgspec.Struct, frozen=True, array_like=True):
    """A lease that has a holder. ``token``: the fencing token, greater than those of all earlier holders."""

    name: str
    token: int
    holder: str
    acquired_ms: int
    expires_at_ms: int
