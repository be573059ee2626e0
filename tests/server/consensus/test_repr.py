"""The reprs of long-lived objects, as a debugger or a failed test shows them."""

from pathlib import Path

from raftfs.server.consensus.log.membership import Configuration
from raftfs.server.consensus.transport.roster import Roster
from tests.server.consensus.harness.members import running_members


async def test_consensus_repr_shows_role_and_log(tmp_path: Path) -> None:
    async with running_members(tmp_path, "a") as group:
        await group.propose(b"command")
        assert repr(group.nodes["a"]) == "<Consensus <Raft a leads in term 1, 3 of 3 entries committed>, 3 applied>"


def test_roster_repr_shows_the_other_members() -> None:
    roster = Roster(me="a", uuid="", configuration=Configuration.from_ids("abc"), index=7)
    assert repr(roster) == "<Roster of a: b, c; configuration of entry 7>"
