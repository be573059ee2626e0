"""An S3 gateway that sends every read to the leader."""

from raftfs.fault_injection.overrides import override
from raftfs.interfaces.s3.local_reads import LocalReads
from raftfs_cli.main import main

override(LocalReads, try_start=lambda *arguments: False)
main()
