"""Pairs a data directory with its *chunk disk*: a mount or symbolic link at ``chunks/``.

An empty mount point looks like a store that has lost its chunks, and on another member's disk the garbage collector
would delete what that member needs. The node therefore labels the disk, and keeps a copy of the label in the data
directory. Invariant: the copy exists only while the label does, so no crash leaves a pair that is rejected.
"""

import logging
import uuid
from pathlib import Path
from typing import Final

import msgspec

from raftfs.common.disk import fsync
from raftfs.common.disk.read_errors import UnreadableData, read_file
from raftfs.common.disk.space import is_out_of_space
from raftfs.common.net.decoding import UNDECODABLE
from raftfs.errors import ConfigError
from raftfs.server.chunks.disk_space import has_own_file_system
from raftfs.server.data_directory import check_identity, read_identity
lazy from raftfs.config import NodeConfig

_log = logging.getLogger(__name__)

EXPECTED_LABEL_FILE: Final = "chunk-disk.json"
_LABEL_FILE: Final = "chunks/owner.json"


class _Label(msgspec.Struct, frozen=True):
    id: str
    cluster_id: str
    uuid: str  # of this pairing, because two clusters can use the same names

    def describe_owner(self) -> str:
        return f"member {self.id!r} of cluster {self.cluster_id!r}"


def require_mounted(data_dir: Path) -> None:
    """Raise ConfigError if the data directory has a chunk disk, and that disk is not at ``chunks/``."""
    chunks = data_dir / "chunks"
    expected = _read_label(data_dir / EXPECTED_LABEL_FILE)
    if expected is None:
        if chunks.is_symlink() and not chunks.exists():
            raise ConfigError(f"the chunk disk is not mounted: {chunks} links to the missing {chunks.readlink()}")
        return
    found = _read_label(data_dir / _LABEL_FILE)
    if found == expected:
        return
    if found is None:
        problem = f"the chunk disk is not mounted at {chunks}: {data_dir / _LABEL_FILE} is missing"
    else:
        problem = f"the disk at {chunks} is not this node's current chunk disk: {found.describe_owner()} labeled it"
    raise ConfigError(
        f"{problem}. Mount this node's disk. If it is lost, mount an empty one and delete "
        f"{data_dir / EXPECTED_LABEL_FILE}; the node then fetches the large files that other members have"
    )


def require_usable(config: NodeConfig) -> None:
    """Like ``require_mounted``, but also reject a new disk that this node must not take over. The replacement of a
    member may keep its predecessor's chunks."""
    data_dir = config.data_dir
    require_mounted(data_dir)
    if (data_dir / EXPECTED_LABEL_FILE).exists():
        return
    found = _read_label(data_dir / _LABEL_FILE)
    if found is None:
        return
    if (found.id, found.cluster_id) != (config.id, config.cluster_id):
        problem = f"the chunk disk at {data_dir / 'chunks'} belongs to {found.describe_owner()}"
    elif len(config.members) == 1 and read_identity(data_dir) is None:  # it would form a new, empty cluster
        problem = f"{data_dir} has a chunk disk that was in use, but no metadata"
    else:
        return
    raise ConfigError(
        f"{problem}. Mount the right disk. To reuse this one, delete {data_dir / _LABEL_FILE}; the node then "
        "permanently deletes the chunks that it does not need"
    )


def claim_disks(config: NodeConfig) -> str:
    """Like ``check_identity``, for both disks. If the chunk disk is rejected, nothing is written."""
    require_usable(config)
    own_uuid = check_identity(config)
    _record_layout(config)
    return own_uuid


def _record_layout(config: NodeConfig) -> None:
    """Label a new chunk disk, or remove the labels of chunks that were moved back."""
    chunks = config.data_dir / "chunks"
    label_file = config.data_dir / _LABEL_FILE
    expected_file = config.data_dir / EXPECTED_LABEL_FILE
    if not chunks.is_symlink() and not has_own_file_system(chunks):
        for path in (expected_file, label_file):
            if path.exists():
                path.unlink()
                fsync.sync_directory(path.parent)
        return
    if expected_file.exists():
        return
    label = msgspec.json.encode(_Label(config.id, config.cluster_id, str(uuid.uuid4())))
    try:
        fsync.write_durably(label_file, label)
        fsync.write_durably(expected_file, label)
    except OSError as error:
        if not is_out_of_space(error):
            raise
        # Only a running node can free space.
        _log.warning("cannot label the chunk disk, so the next start will not notice if it is missing: %s", error)
    else:
        _log.info("%s is a separate chunk disk; from now on, this node does not start without it", chunks)


def _read_label(path: Path) -> _Label | None:
    try:
        return msgspec.json.decode(read_file(path), type=_Label)
    except FileNotFoundError, NotADirectoryError:
        return None
    except (UnreadableData, *UNDECODABLE) as error:
        problem = error.detail if isinstance(error, UnreadableData) else f"{path} is corrupt: {error}"
        raise ConfigError(
            f"{problem}. Make sure that this node's chunk disk is mounted, and delete "
            f"{EXPECTED_LABEL_FILE} and {_LABEL_FILE} in the data directory"
        ) from error
