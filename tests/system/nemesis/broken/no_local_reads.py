"""An S3 gateway that sends every read to the leader."""

from raftfs.interfaces.s3.local_reads import LocalReads
from raftfs_cli.main import main
from tests.fault_injection.overrides import override

override(LocalReads, try_start=lambda *arguments: False)
main()
