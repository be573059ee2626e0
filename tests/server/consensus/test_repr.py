"""The reprs of long-lived objects, as a debugger or a failed test shows them."""

from __future__ import annotations

from pathlib import Path

from raftfs.server.consensus.log.membership import Configuration
from raftfs.server.consensus.transport.roster import Roster
from tests.server.consensus.harness.members import members


async def test_a_member_shows_its_role_and_its_log(tmp_path: Path) -> None:
    async with members(tmp_path, "a") as group:
        await group.propose(b"command")
        assert repr(group.nodes["a"]) == "<Consensus <Raft a leads in term 1, 3 of 3 entries committed>, 3 applied>"


def test_a_roster_shows_the_other_members() -> None:
    roster = Roster(me="a", uuid="", configuration=Configuration.of("abc"), index=7)
    assert repr(roster) == "<Roster of a: b, c; configuration of entry 7>"
