"""Faults that change the cluster's membership, leader or placement through the HTTP API while clients work.

Only one membership or placement change runs at a time. If a second member lost its data before the first had recovered,
data could be lost permanently, which raftfs does not guarantee to survive.
"""

import asyncio
import random
import time
from typing import Any, Final

import aiohttp

from raftfs.common.thread_pool import to_thread
from tests.fault_injection.nemesis.observer import ClusterObserver
from tests.fault_injection.nemesis.servers import ServerProcesses

_REQUEST_S_MAX: Final = 6.0
_CHANGE_S_MAX: Final = 300.0  # while one of three members is a learner, every fault of another one delays it
_TRANSFER_S_MAX: Final = 20.0
_REJECTION_S_MAX: Final = 60.0  # on a busy machine, a process may take half of that to start
_POLL_S: Final = 0.3
_REPLICATION_FACTOR: Final = 3
_WITNESS_CHANCE: Final = 0.4


class MembershipFaults:
    """Injects membership faults. ``complaints`` lists failed changes, and ``rejections`` counts wiped members that were
    correctly rejected. ``copies`` is the replication factor that ``change_placement`` requests."""

    def __init__(self, servers: ServerProcesses, observer: ClusterObserver, copies: int = _REPLICATION_FACTOR) -> None:
        self._servers, self._observer = servers, observer
        self.change_lock = asyncio.Lock()
        self._target_copies = copies
        self._copies = 0  # the current replication factor; 0 means all members
        self.complaints: list[str] = []
        self.rejections = 0

    async def transfer_leadership(self, to: str, rng: random.Random) -> str | None:
        """Request a leadership transfer until one succeeds. Return None on timeout."""
        body = {"to": to} if rng.random() < 0.7 else {}
        end = time.monotonic() + _TRANSFER_S_MAX
        while time.monotonic() < end:
            before = await self._observer.find_newest_leader()
            if await self._send_to_random_server("POST", "leader", body, rng) == 200:
                return f"{before} -> {await self._observer.find_newest_leader()}, asked for {body.get('to', 'any')}"
            await asyncio.sleep(_POLL_S)
        return None

    async def wipe_and_replace_member(self, node: str, lasts_s: float, rng: random.Random) -> str | None:
        """Wipe a member's disk, check that it is rejected, and replace it. Return None if the fault was skipped."""
        async with self.change_lock:
            if self.complaints:
                return None  # the previous member may not have recovered its data
            if node not in self._servers.initial_nodes:
                node = rng.choice(self._servers.initial_nodes)
            await to_thread(self._servers.kill_and_wipe, node)
            self._servers.start(node)
            seen = await self._await_wiped_member_rejection(node, lasts_s)
            if seen is None:
                return f"{node} emptied, and let in"
            reused = rng.random() < 0.5
            if not reused:
                await to_thread(self._servers.kill_and_wipe, node)
            await self._request_member_replacement(node, rng)
            self._servers.start(node)
            await self._wait_until_voter(node, "replaced")
            return (
                f"{node} emptied, {'refused' if seen else 'unheard'}, replaced by {'itself' if reused else 'another'}"
            )

    async def add_and_remove_member(self, lasts_s: float, rng: random.Random) -> str | None:
        """Add a member, wait until it votes, and remove it but leave it running. Return None if skipped."""
        async with self.change_lock:
            if self.complaints:
                return None
            new = self._servers.spare
            assert new is not None
            await to_thread(self._servers.kill_and_wipe, new)
            self._servers.start(new)
            body = {"id": new, "peer": self._servers.peers[new], "url": self._servers.urls[new]}
            await self._send_until_done("POST", "members", body, f"{new} was not added", rng)
            self._servers.nodes.append(new)
            try:
                await self._wait_until_voter(new, "added")
                if rng.random() < 0.5:
                    await self._request_placement({}, rng)
                await asyncio.sleep(lasts_s)
                if self._copies:
                    await self._request_placement({"without": [new]}, rng)
            finally:
                self._servers.nodes.remove(new)
            target = f"members/{new}?uuid={await self._fetch_data_directory_uuid(new)}"
            await self._send_until_done("DELETE", target, None, f"{new} was not removed", rng)
            return f"{new} added and removed"

    async def change_placement(self, rng: random.Random) -> str | None:
        """Store large files on a subset of the members, with or without a witness, or on all again. Return None if the
        fault was skipped."""
        async with self.change_lock:
            if self.complaints:
                return None
            nodes = self._servers.initial_nodes
            witness = rng.choice(nodes) if len(nodes) > 2 and rng.random() < _WITNESS_CHANCE else ""
            self._copies = 2 if witness else rng.choice([self._target_copies, self._target_copies, 0])
            can_drain = len(nodes) - bool(witness) > self._copies > 0
            without = rng.sample([name for name in nodes if name != witness], rng.randint(0, 1) if can_drain else 0)
            undrained = [name for name in nodes if name not in without]
            body = {"copies": self._copies, "without": without, "with_members": undrained, "witness": witness}
            await self._request_placement(body, rng)
            drained = ", ".join(without) or "none"
            return f"{self._copies or 'all'} copies, without {drained}, witness {witness or 'none'}"

    async def _request_placement(self, body: dict[str, Any], rng: random.Random) -> None:
        if body or self._copies:
            await self._send_until_done("POST", "placement", body, f"chunks were not placed by {body}", rng)

    async def _await_wiped_member_rejection(self, node: str, lasts_s: float) -> bool | None:
        """Return True if the cluster rejects a wiped member, None if it accepts it, and False if neither is seen."""
        start, seen_s = time.monotonic(), None
        while time.monotonic() - start < _REJECTION_S_MAX and (seen_s is None or time.monotonic() - seen_s < lasts_s):
            if await self._observer.is_ready(node):
                self.complaints.append(f"{node} was emptied, and was let in under its old name")
                return None
            status = await self._observer.fetch_status(node)
            if seen_s is None and status and any("replace" in (one["refused"] or "") for one in status["members"]):
                seen_s = time.monotonic()
                self.rejections += 1
            await asyncio.sleep(_POLL_S)
        return seen_s is not None

    async def _request_member_replacement(self, node: str, rng: random.Random) -> None:
        body = {"uuid": await self._fetch_data_directory_uuid(node)}
        await self._send_until_done("POST", f"members/{node}/replace", body, f"{node} was not replaced", rng)

    async def _fetch_data_directory_uuid(self, node: str) -> str:
        """Return the UUID of a member's data directory. Membership requests include the UUID so that a delayed request
        cannot affect a new member that has since taken the same id."""
        end = time.monotonic() + _CHANGE_S_MAX
        while time.monotonic() < end:
            member = await self._fetch_member_status(node)
            if member and member["uuid"]:
                return str(member["uuid"])
            await asyncio.sleep(_POLL_S)
        self.complaints.append(f"no leader named the data directory of {node} in {_CHANGE_S_MAX:g} s")
        return ""

    async def _send_until_done(self, method: str, route: str, body: Any, complaint: str, rng: random.Random) -> None:
        end = time.monotonic() + _CHANGE_S_MAX
        while time.monotonic() < end:
            if await self._send_to_random_server(method, route, body, rng) in (200, 201, 204):
                return
            await asyncio.sleep(_POLL_S)
        self.complaints.append(f"{complaint} in {_CHANGE_S_MAX:g} s")

    async def _wait_until_voter(self, node: str, since: str) -> None:
        end = time.monotonic() + _CHANGE_S_MAX
        while time.monotonic() < end:
            member = await self._fetch_member_status(node)
            if member and member["reachable"] and member["role"] != "learner":
                return
            await asyncio.sleep(_POLL_S)
        self.complaints.append(f"{node} was {since}, and did not vote {_CHANGE_S_MAX:g} s later: {member}")

    async def _fetch_member_status(self, node: str) -> dict[str, Any] | None:
        """Return the entry for the member ``node`` in the leader's cluster status, or None if it is unavailable."""
        leader = await self._observer.find_newest_leader()
        status = await self._observer.fetch_status(leader) if leader else None
        return next((one for one in status["members"] if one["id"] == node), None) if status else None

    async def _send_to_random_server(self, method: str, route: str, body: Any, rng: random.Random) -> int | None:
        """Send a request to a random server, and return the status code, or None if there is no response."""
        url = f"{self._servers.urls[self._servers.pick_server(rng)]}/v1/cluster/{route}"
        timeout = aiohttp.ClientTimeout(total=_REQUEST_S_MAX, connect=1)
        headers = {**self._servers.headers, "Raftfs-Timeout": f"{_REQUEST_S_MAX - 1:g}"}
        try:
            async with (
                aiohttp.ClientSession(timeout=timeout) as session,
                session.request(method, url, json=body, headers=headers, ssl=self._servers.tls) as response,
            ):
                return response.status
        except aiohttp.ClientError, TimeoutError:
            return None
