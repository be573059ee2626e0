"""A node whose read window is short enough for a test to wait for: ``node.py SECONDS intact|broken ARGUMENT...``."""

import sys

from raftfs import limits


def disable_protections() -> None:
    from raftfs.server.chunks import ChunkStore
    from raftfs.server.service.garbage_collection.hold_publisher import HoldPublisher
    from raftfs.server.state.queries.protection import Protections
    from tests.fault_injection.overrides import override

    async def publish_nothing(*_arguments, **_options) -> None:
        pass

    override(HoldPublisher, publish=publish_nothing, publish_changes=publish_nothing)
    override(Protections, find_protection=lambda *_: None)
    override(ChunkStore, pin=lambda *_: None, unpin=lambda *_: None)


if __name__ == "__main__":
    limits.HISTORY_READ_S = int(sys.argv.pop(1))  # before any import builds the rules of the data formats
    if sys.argv.pop(1) == "broken":
        disable_protections()
    from raftfs_cli.main import main

    main()
