"""A node that loses its most recently fsynced log bytes at every start, as if the disk had ignored the fsyncs. Part of
the log is left, because a node detects a log that has become empty and does not start."""

import os
import shutil
import sys
from pathlib import Path

from raftfs.config import NodeConfig
from raftfs_cli.main import main

_LOST_BYTES = 64 * 1024
_HEADER_BYTES = 32

data_dir = NodeConfig.load(Path(sys.argv[sys.argv.index("--config") + 1])).data_dir
segments = sorted((data_dir / "journal").glob("*.segment"))
if segments:
    shutil.rmtree(data_dir / "state.db-packs", ignore_errors=True)
    for file in data_dir.glob("state.db*"):
        file.unlink()  # it is rebuilt from the journal, and must not reveal what the journal lost
    size = len(segments[-1].read_bytes().rstrip(b"\0"))
    os.truncate(segments[-1], max(_HEADER_BYTES, size // 2, size - _LOST_BYTES))
main()
