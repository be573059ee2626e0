"""A node that never deletes unreferenced chunks."""

from raftfs.server.chunks import ChunkStore
from raftfs_cli.main import main
from tests.fault_injection.overrides import override

override(ChunkStore, report_unreferenced=lambda *arguments: None)
main()
