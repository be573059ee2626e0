"""Polls the servers for leadership and readiness, and checks Raft's safety properties from outside."""

import asyncio
import time
from collections.abc import Mapping, Sequence
from typing import Any, Final, Protocol

import aiohttp

from tests.fault_injection.nemesis.clock import date_header_matches_offset, is_clock_offset_detectable
from tests.fault_injection.nemesis.operations import TargetServers

_REQUEST_S_MAX: Final = 2.0
_POLL_S: Final = 0.2
_STATUS_INTERVAL_S: Final = 1.0
_STABLE_TERM_S: Final = 3.0
_STABLE_TERM_TRIES: Final = 8


class ObservedServers(TargetServers, Protocol):
    """The servers to observe. ``nodes`` are the current members, and ``wipe_counts`` counts each node's data losses."""

    @property
    def nodes(self) -> Sequence[str]: ...

    @property
    def wipe_counts(self) -> Mapping[str, int]: ...

    def clock_offset_s(self, name: str) -> int:
        """Return how many seconds a node's wall clock is ahead."""
        ...


class ClusterObserver:
    """Polls the nodes and records ``violations``: diverging states, decreasing terms, and two leaders in a term."""

    def __init__(self, servers: ObservedServers) -> None:
        self._servers = servers
        self._state_hashes: dict[int, tuple[str, str]] = {}
        self._reported_terms: dict[tuple[str, int], int] = {}
        self._leader_by_term: dict[int, str] = {}
        self.violations: list[str] = []
        self.states_compared = 0
        self.terms: set[int] = set()
        self._poll_lock = asyncio.Lock()
        timeout = aiohttp.ClientTimeout(total=_REQUEST_S_MAX)
        self._session = aiohttp.ClientSession(timeout=timeout)
        self._headers = servers.headers  # only for the status: a gateway would take a probe with them for S3

    async def close(self) -> None:
        await self._session.close()

    async def run(self) -> None:
        while True:
            await self.poll_statuses()
            await asyncio.sleep(_STATUS_INTERVAL_S)

    async def find_newest_leader(self) -> str | None:
        """Poll the nodes, and return the leader that is reported for the highest term, or None if none is reported."""
        known = [(one["term"], one["leader"]["id"]) for one in (await self.poll_statuses()).values() if one["leader"]]
        return max(known)[1] if known else None

    async def poll_statuses(self) -> dict[str, dict[str, Any]]:
        """Return the status of each member that responds, and check the statuses for violations."""
        async with self._poll_lock:  # the responses of two concurrent rounds could arrive in any order
            wipes = {node: self._servers.wipe_counts[node] for node in self._servers.nodes}
            responses = await asyncio.gather(*map(self.fetch_status, wipes))
        found = {node: status for node, status in zip(wipes, responses, strict=True) if status is not None}
        for node, status in found.items():
            self.terms.add(status["term"])
            self._check_state_hashes_agree(node, status["applied_index"], status["state_hash"])
            if wipes[node] == self._servers.wipe_counts[node]:
                leads = status["leader"] is not None and status["leader"]["id"] == node
                self._check_term_and_single_leader(node, wipes[node], status["term"], leads=leads)
        return found

    def last_reported_term(self, node: str) -> int:
        """Return the last term that a node has reported since it last lost its data, or -1 if there is none."""
        return self._reported_terms.get((node, self._servers.wipe_counts[node]), -1)

    def _check_term_and_single_leader(self, node: str, wipes: int, term: int, *, leads: bool) -> None:
        """Record a violation if a node's term fell without a disk wipe (counted by ``wipes``) or has two leaders."""
        if term < (last := self._reported_terms.get((node, wipes), 0)):
            self.violations.append(
                f"{node} was in term {last}, and is in term {term} now: it could vote twice in a term"
            )
        self._reported_terms[node, wipes] = term
        if leads and (first := self._leader_by_term.setdefault(term, node)) != node:
            self.violations.append(f"term {term} has two leaders, {first} and {node}")

    def _check_state_hashes_agree(self, node: str, index: int, state_hash: str) -> None:
        first, known = self._state_hashes.setdefault(index, (node, state_hash))
        if first != node:
            self.states_compared += 1
        if known != state_hash:
            self.violations.append(
                f"at applied index {index}, {first} has state {known[:16]}, {node} has {state_hash[:16]}"
            )

    async def wait_until_ready(self, name: str, timeout_s: float) -> bool:
        """Wait until a server reports that it is ready. Return False on timeout."""
        end = time.monotonic() + timeout_s
        while time.monotonic() < end:
            if await self.is_ready(name):
                return True
            await asyncio.sleep(_POLL_S)
        return False

    async def wait_until_converged(self, timeout_s: float) -> list[str]:
        """Wait until exactly the initial members vote, all have the same applied index and state, and none lacks a
        chunk. Return error messages on timeout. No client may write meanwhile."""
        first, end = sorted(self._servers.initial_nodes), time.monotonic() + timeout_s
        while True:
            found = await self.poll_statuses()
            members = {node: _member_labels(one) for node, one in found.items()}
            states = {node: (one["applied_index"], one["state_hash"]) for node, one in found.items()}
            missing = {node: own["missing_chunks"] for node, one in found.items() if (own := _find_member(one, node))}
            equal = len(set(states.values())) == 1 and all(one == first for one in members.values())
            if sorted(missing) == first and equal and not any(missing.values()):
                return []
            if time.monotonic() > end:
                return [
                    f"{timeout_s:g} s after the faults the nodes differ or lack something: "
                    f"members that vote {members}, states {states}, missing chunks {missing}"
                ]
            await asyncio.sleep(_POLL_S)

    async def find_term_stability_problems(self) -> list[str]:
        """Return an error message if an idle cluster keeps holding elections, which a removed node could cause."""
        for _ in range(_STABLE_TERM_TRIES):
            before = await self._poll_highest_term()
            await asyncio.sleep(_STABLE_TERM_S)
            if before is not None and before == await self._poll_highest_term():
                return []
        return [f"terms go on rising after the faults: none lasted {_STABLE_TERM_S:g} s in {_STABLE_TERM_TRIES} tries"]

    async def _poll_highest_term(self) -> int | None:
        return max((one["term"] for one in (await self.poll_statuses()).values()), default=None)

    async def fetch_status(self, node: str) -> dict[str, Any] | None:
        """Return a node's view of the cluster, or None if it does not respond."""
        url = f"{self._servers.urls[node]}/v1/cluster"
        try:
            async with self._session.get(url, headers=self._headers, ssl=self._servers.tls) as response:
                if response.status != 200:
                    return None
                value: dict[str, Any] = await response.json()
                return value
        except aiohttp.ClientError, TimeoutError, ValueError:
            return None

    async def is_ready(self, name: str) -> bool:
        try:
            async with self._session.get(f"{self._servers.urls[name]}/readyz", ssl=self._servers.tls) as response:
                return response.status == 200
        except aiohttp.ClientError, TimeoutError:
            return False

    async def has_expected_clock_offset(self, node: str) -> bool | None:
        """Return whether a node's wall clock shows the configured offset, or None if that cannot be observed."""
        ahead_s = self._servers.clock_offset_s(node)
        if not is_clock_offset_detectable(ahead_s):
            return None
        try:
            async with self._session.get(f"{self._servers.urls[node]}/livez", ssl=self._servers.tls) as response:
                if ahead_s == self._servers.clock_offset_s(node):
                    return date_header_matches_offset(response.headers, ahead_s)
        except aiohttp.ClientError, TimeoutError:
            pass
        return None


def _find_member(status: dict[str, Any], node: str) -> dict[str, Any] | None:
    return next((member for member in status["members"] if member["id"] == node), None)


def _member_labels(status: dict[str, Any]) -> list[str]:
    """Return the sorted member ids. Learners are marked with a question mark."""
    return sorted(one["id"] + ("?" if one["role"] == "learner" else "") for one in status["members"])
