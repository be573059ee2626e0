"""A node that confirms the renewal of a lease only once every member has it."""

from msgspec.structs import replace

from raftfs.server.service.options import WriteOptions
from raftfs.server.service.proposals import Proposer
from raftfs.server.state.commands import Command, LeaseRenew, Result
from raftfs_cli.main import main
from tests.fault_injection.overrides import override

_correct_write = Proposer.write


async def _write(self: Proposer, command: Command, write: WriteOptions) -> Result:
    if isinstance(command, LeaseRenew):
        write = replace(write, ack="all")
    return await _correct_write(self, command, write)


override(Proposer, write=_write)
main()
