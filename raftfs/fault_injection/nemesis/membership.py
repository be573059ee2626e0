"""Faults that change the cluster's membership, leader or placement through the HTTP API while clients work.

Only one membership or placement change runs at a time. If a second member lost its data before the first had recovered,
data could be lost permanently, which raftfs does not guarantee to survive.
"""

from __future__ import annotations

import asyncio
import random
import time
from typing import Any, Final

import aiohttp

from raftfs.fault_injection.nemesis.observer import Watch
from raftfs.fault_injection.nemesis.servers import Servers

_ASK_S_MAX: Final = 6.0
_CHANGE_S_MAX: Final = 300.0  # while one of three members is a learner, every fault of another one delays it
_TRANSFER_S_MAX: Final = 20.0
_REFUSAL_S_MAX: Final = 60.0  # on a busy machine, a process may take half of that to start
_POLL_S: Final = 0.3
_COPIES: Final = 3


class Members:
    """Injects membership faults. ``complaints`` lists failed changes, and ``rejections`` counts wiped members that were
    correctly rejected. ``copies`` is the replication factor that ``change_placement`` requests."""

    def __init__(self, servers: Servers, watch: Watch, copies: int = _COPIES) -> None:
        self._servers, self._watch = servers, watch
        self.one_at_a_time = asyncio.Lock()
        self._copies_asked = copies
        self._copies = 0  # the current replication factor; 0 means all members
        self.complaints: list[str] = []
        self.refused = 0

    async def transfer(self, to: str, dice: random.Random) -> str | None:
        """Request a leadership transfer until one succeeds. Return None on timeout."""
        body = {"to": to} if dice.random() < 0.7 else {}
        end = time.monotonic() + _TRANSFER_S_MAX
        while time.monotonic() < end:
            before = await self._watch.leader()
            if await self._send("POST", "leader", body, dice) == 200:
                return f"{before} -> {await self._watch.leader()}, asked for {body.get('to', 'any')}"
            await asyncio.sleep(_POLL_S)
        return None

    async def replace(self, node: str, lasts_s: float, dice: random.Random) -> str | None:
        """Wipe a member's disk, check that it is rejected, and replace it. Return None if the fault was skipped."""
        async with self.one_at_a_time:
            if self.complaints:
                return None  # the previous member may not have recovered its data
            if node not in self._servers.first:
                node = dice.choice(self._servers.first)
            await asyncio.to_thread(self._servers.empty, node)
            self._servers.start(node)
            seen = await self._is_refused(node, lasts_s)
            if seen is None:
                return f"{node} emptied, and let in"
            goes_on = dice.random() < 0.5
            if not goes_on:
                await asyncio.to_thread(self._servers.empty, node)
            await self._until_replaced(node, dice)
            self._servers.start(node)
            await self._wait_for_vote(node, "replaced")
            return (
                f"{node} emptied, {'refused' if seen else 'unheard'}, replaced by {'itself' if goes_on else 'another'}"
            )

    async def grow_and_shrink(self, lasts_s: float, dice: random.Random) -> str | None:
        """Add a member, wait until it votes, and remove it but leave it running. Return None if skipped."""
        async with self.one_at_a_time:
            if self.complaints:
                return None
            new = self._servers.spare
            assert new is not None
            await asyncio.to_thread(self._servers.empty, new)
            self._servers.start(new)
            body = {"id": new, "peer": self._servers.peers[new], "url": self._servers.urls[new]}
            await self._send_until_done("POST", "members", body, f"{new} was not added", dice)
            self._servers.nodes.append(new)
            try:
                await self._wait_for_vote(new, "added")
                if dice.random() < 0.5:
                    await self._place({}, dice)
                await asyncio.sleep(lasts_s)
                if self._copies:
                    await self._place({"without": [new]}, dice)
            finally:
                self._servers.nodes.remove(new)
            target = f"members/{new}?uuid={await self._find_directory(new)}"
            await self._send_until_done("DELETE", target, None, f"{new} was not removed", dice)
            return f"{new} added and removed"

    async def place(self, dice: random.Random) -> str | None:
        """Store large files on a subset of the members, or on all again. Return None if the fault was skipped."""
        async with self.one_at_a_time:
            if self.complaints:
                return None
            self._copies = dice.choice([self._copies_asked, self._copies_asked, 0])
            without = [dice.choice(self._servers.first)] if len(self._servers.first) > self._copies > 0 else []
            without = without if dice.random() < 0.5 else []
            undrained = [name for name in self._servers.first if name not in without]
            await self._place({"copies": self._copies, "without": without, "with_members": undrained}, dice)
            return f"{self._copies or 'all'} copies, without {', '.join(without) or 'none'}"

    async def _place(self, wish: dict[str, Any], dice: random.Random) -> None:
        if wish or self._copies:
            await self._send_until_done("POST", "placement", wish, f"chunks were not placed by {wish}", dice)

    async def _is_refused(self, node: str, lasts_s: float) -> bool | None:
        """Return True if the cluster rejects a wiped member, None if it accepts it, and False if neither is seen."""
        begin, seen_s = time.monotonic(), None
        while time.monotonic() - begin < _REFUSAL_S_MAX and (seen_s is None or time.monotonic() - seen_s < lasts_s):
            if await self._watch.is_ready(node):
                self.complaints.append(f"{node} was emptied, and was let in under its old name")
                return None
            status = await self._watch.status(node)
            if seen_s is None and status and any("replace" in (one["refused"] or "") for one in status["members"]):
                seen_s = time.monotonic()
                self.refused += 1
            await asyncio.sleep(_POLL_S)
        return seen_s is not None

    async def _until_replaced(self, node: str, dice: random.Random) -> None:
        body = {"uuid": await self._find_directory(node)}
        await self._send_until_done("POST", f"members/{node}/replace", body, f"{node} was not replaced", dice)

    async def _find_directory(self, node: str) -> str:
        """Return the UUID of a member's data directory. Requests include it because a request whose response was lost
        may be applied after the next one, and must not then affect a new member with the same id."""
        end = time.monotonic() + _CHANGE_S_MAX
        while time.monotonic() < end:
            member = await self._member(node)
            if member and member["uuid"]:
                return str(member["uuid"])
            await asyncio.sleep(_POLL_S)
        self.complaints.append(f"no leader named the data directory of {node} in {_CHANGE_S_MAX:g} s")
        return ""

    async def _send_until_done(self, method: str, what: str, body: Any, complaint: str, dice: random.Random) -> None:
        end = time.monotonic() + _CHANGE_S_MAX
        while time.monotonic() < end:
            if await self._send(method, what, body, dice) in (200, 201, 204):
                return
            await asyncio.sleep(_POLL_S)
        self.complaints.append(f"{complaint} in {_CHANGE_S_MAX:g} s")

    async def _wait_for_vote(self, node: str, since: str) -> None:
        end = time.monotonic() + _CHANGE_S_MAX
        while time.monotonic() < end:
            member = await self._member(node)
            if member and member["reachable"] and member["role"] != "learner":
                return
            await asyncio.sleep(_POLL_S)
        self.complaints.append(f"{node} was {since}, and did not vote {_CHANGE_S_MAX:g} s later: {member}")

    async def _member(self, node: str) -> dict[str, Any] | None:
        """Return the leader's view of a member."""
        leader = await self._watch.leader()
        status = await self._watch.status(leader) if leader else None
        return next((one for one in status["members"] if one["id"] == node), None) if status else None

    async def _send(self, method: str, what: str, body: Any, dice: random.Random) -> int | None:
        """Send a request to a random server, and return the status code, or None if there is no response."""
        url = f"{self._servers.urls[self._servers.pick(dice)]}/v1/cluster/{what}"
        timeout = aiohttp.ClientTimeout(total=_ASK_S_MAX, connect=1)
        headers = {"Raftfs-Timeout": f"{_ASK_S_MAX - 1:g}"}
        try:
            async with (
                aiohttp.ClientSession(timeout=timeout) as session,
                session.request(method, url, json=body, headers=headers) as answer,
            ):
                return answer.status
        except (aiohttp.ClientError, TimeoutError):
            return None
