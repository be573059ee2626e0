"""A node that never deletes unreferenced chunks."""

from raftfs.fault_injection.overrides import override
from raftfs.server.chunks import ChunkStore
from raftfs_cli.main import main

override(ChunkStore, report_unreferenced=lambda *arguments: None)
main()
