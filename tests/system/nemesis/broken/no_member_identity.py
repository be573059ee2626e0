"""A node that identifies members by name only, so a member that lost its disk is accepted and votes as before."""

from raftfs.server.consensus.transport.roster import Roster
from raftfs_cli.main import main
from tests.fault_injection.overrides import override


def _admit(self: Roster, name: str, uuid: str, fresh: bool) -> str | None:
    self._admitted_uuids[name] = uuid
    if fresh:
        self._seen_empty.add(name)
    return None if name in self.other_members else f"{name!r} is not a member"


override(Roster, admit=_admit, may_vote=property(lambda self: True))
main()
