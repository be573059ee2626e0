"""A lease as it is stored, and a client's claim to hold one."""

import msgspec


class Claim(msgspec.Struct, frozen=True, array_like=True):
    """A client's claim to hold the lease ``name``, with the fencing ``token`` that it received on acquiring it."""

    name: str
    token: int


class Lease(msgspec.Struct, frozen=True, array_like=True):
    """A lease that is currently held. ``token``: the fencing token, greater than that of every earlier holder."""

    name: str
    token: int
    holder: str
    acquired_ms: int
    expires_at_ms: int
