"""Prepares a survivor of a lost quorum to join the recovered cluster as a new member, keeping its chunks.

Its log and state belong to a diverged history, and are moved aside. Chunks are content-addressed, so they carry nothing
of that history, and they may be the only replicas of data that the recovered cluster references.
"""

import os
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

from raftfs.common.disk import fsync
from raftfs.errors import Conflict, NotFound, RaftfsError
from raftfs.server import chunk_disk
from raftfs.server.chunks.replica_files import DAMAGED_PREFIX
from raftfs.server.consensus import Journal
from raftfs.server.data_directory import Identity, offline_access, read_identity
from raftfs.server.offline.recovery import recovered
from raftfs.server.offline.survey import newest_configuration

_RETAINED_NAMES: Final = frozenset(("chunks", chunk_disk.EXPECTED_LABEL_FILE, "lock", "node.json"))
_ASIDE_PREFIX: Final = "former-"


class JoiningNode:
    def __init__(self, data_dir: Path, identity: Identity) -> None:
        self._data_dir, self.identity = data_dir, identity

    def move_aside_all_but_chunks(self) -> Path:
        """Durably move everything but the chunks to a new subdirectory, and return its path."""
        aside = self._data_dir / time.strftime(f"{_ASIDE_PREFIX}%Y%m%dT%H%M%SZ", time.gmtime())
        fsync.make_directory(aside)
        for path in self._data_dir.iterdir():
            # What an offline repair has set aside can include over-long chunks.
            if path.name not in _RETAINED_NAMES and not path.name.startswith((_ASIDE_PREFIX, DAMAGED_PREFIX)):
                os.replace(path, aside / path.name)
        # Move node.json last, so that a node started midway rejects the directory, and the command can be repeated.
        fsync.sync_directory(aside)
        fsync.sync_directory(self._data_dir)
        os.replace(self._data_dir / "node.json", aside / "node.json")
        fsync.sync_directory(aside)
        fsync.sync_directory(self._data_dir)
        return aside


@contextmanager
def open_joining_node(data_dir: Path) -> Iterator[JoiningNode]:
    """Lock a stopped node's data directory and yield it. Raises NotFound (never used, or already prepared), ConfigError
    (the node is running), or Conflict (the node is a single-member cluster)."""
    if not data_dir.is_dir():
        raise NotFound(f"there is no data directory {data_dir}")
    with offline_access(data_dir):
        chunk_disk.require_mounted(data_dir)
        identity = read_identity(data_dir)
        if identity is None:
            raise NotFound(f"{data_dir} contains no Raft log or state database: the node can join as it is")
        if _is_only_voter(data_dir, identity):
            raise Conflict(
                f"{identity.id} is the only member of its cluster and would lose all of its data. Nothing was changed"
            )
        yield JoiningNode(data_dir, identity)


def _is_only_voter(data_dir: Path, identity: Identity) -> bool:
    """Return True if the node is the only voting member, as far as its own data shows."""
    if not (data_dir / "state.db").exists() or not (data_dir / "journal" / "term").exists():
        return False
    try:
        with closing(Journal(data_dir / "journal", commit_floor=None)) as journal:
            _, configuration = newest_configuration(data_dir, journal)
    except RaftfsError:  # corrupt, or nothing was ever written
        last = recovered(data_dir)
        return last is not None and last.uuid == identity.uuid
    return configuration.voters == {identity.id}
