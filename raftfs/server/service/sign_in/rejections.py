"""The latest rejected sign-ins, from which an administrator learns why no binding matched.

Each node keeps its own in memory, so that a rejected sign-in adds nothing to the Raft log. A listing collects them from
all members, because the leader may have changed.
"""

import asyncio
from collections import deque
from collections.abc import Collection, Iterator
from typing import Final

from pydantic import ValidationError

from raftfs import limits
from raftfs.errors import RaftfsError
from raftfs.models.sign_in import RejectedSignIn, RejectedSignInList
from raftfs.server.service.authorization import person_id
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.sign_in.claims import Claims, identify_person, values_of
from raftfs.server.state.reads.access import read_bindings

REJECTED_CLAIMS_BYTES_MAX: Final = 16 * 1024  # of one rejected sign-in
REJECTIONS_ASK_S: Final = 2.0  # how long a node waits for the rejected sign-ins of another member

_RPC: Final = "sign_in.rejections"
_SECRET_CLAIMS: Final = ("_claim_sources", "nonce", "at_hash", "c_hash", "sid")
"""No binding needs these, and ``_claim_sources`` can contain an access token."""


class RejectionLog:
    def __init__(self, context: ServiceContext) -> None:
        self._context = context
        # Anybody can send an invalid JWT, which must not evict the claims of a real person.
        self._authenticated: deque[RejectedSignIn] = deque(maxlen=limits.SIGN_IN_REJECTIONS_MAX)
        self._anonymous: deque[RejectedSignIn] = deque(maxlen=limits.SIGN_IN_REJECTIONS_MAX)
        context.transport.set_handler(_RPC, self._on_request)

    def record(self, error: RaftfsError, provider: str | None, claims: Claims | None) -> None:
        """``claims`` must be verified, or an administrator could be led to bind a forged identity."""
        entry = RejectedSignIn(
            time_ms=self._context.consensus.clocks.time_ms(),
            node=self._context.config.id,
            provider=provider,
            error=error.code,
            reason=error.detail[: limits.REJECTION_REASON_CHARACTERS_MAX],
        )
        if provider is None or claims is None:
            self._anonymous.append(entry)
            return
        person = identify_person(provider, claims)
        entry.person = person_id(person)
        entry.display_name = person.name or None
        bound = {
            one.claim
            for binding in self._context.reader.run_query(read_bindings, provider)
            for one in binding.all_conditions
        }
        entry.claims, entry.truncated = summarize_claims(claims, bound)
        for earlier in self._authenticated:  # a pod that retries must not evict everybody else
            if (earlier.person, earlier.reason) == (entry.person, entry.reason):
                self._authenticated.remove(earlier)
                break
        self._authenticated.append(entry)

    async def collect(self) -> RejectedSignInList:
        """Return the rejections of all members that respond, oldest first."""
        found = self._own()
        peers = sorted(self._context.consensus.configuration.ids - {self._context.config.id})
        for peer, response in zip(peers, await asyncio.gather(*map(self._ask, peers)), strict=True):
            if response is None:
                found.unreachable.append(peer)
            else:
                found.rejections += response.rejections
        found.rejections.sort(key=lambda one: one.time_ms)
        return found

    def _own(self) -> RejectedSignInList:
        return RejectedSignInList(rejections=[*self._anonymous, *self._authenticated], unreachable=[])

    async def _ask(self, peer: str) -> RejectedSignInList | None:
        try:
            response = await self._context.transport.request(peer, _RPC, b"", timeout_s=REJECTIONS_ASK_S)
            return RejectedSignInList.model_validate_json(bytes(response))
        except RaftfsError, ValidationError:
            return None

    async def _on_request(self, peer: str, payload: memoryview) -> bytes:
        return self._own().model_dump_json().encode()


def summarize_claims(claims: Claims, bound: Collection[str]) -> tuple[dict[str, list[str]], bool]:
    """Return the values of each claim, as conditions see them, and whether some were left out because of their size.
    The ``bound`` claims come first."""
    summary: dict[str, list[str]] = {}
    free_bytes = REJECTED_CLAIMS_BYTES_MAX
    is_truncated = False
    public = {name: value for name, value in claims.items() if name not in _SECRET_CLAIMS}
    for name, values in sorted(_flatten(public), key=lambda pair: pair[0] not in bound):
        for value in values:
            size = len(ascii(value)) + (0 if name in summary else len(ascii(name)))
            if size > free_bytes or len(value) > limits.CLAIM_BYTES_MAX:
                is_truncated = True
            else:
                summary.setdefault(name, []).append(value)
                free_bytes -= size
    return summary, is_truncated


def _flatten(claims: Claims) -> Iterator[tuple[str, list[str]]]:
    """Yield each claim under the name by which a condition selects it."""
    pending = deque(claims.items())
    while pending:
        name, value = pending.popleft()
        yield name, values_of(value)
        if isinstance(value, dict) and len(name) < limits.CLAIM_BYTES_MAX:
            pending.extend((f"{name}.{key}", member) for key, member in value.items())
