"""Ownership of a data directory: it is used by one process at a time, and belongs to one member permanently."""

from __future__ import annotations

import fcntl
import os
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Final

import google_crc32c
import msgspec

from raftfs.disk import fsync
from raftfs.errors import ConfigError, CorruptData
from raftfs.net.decoding import UNDECODABLE
from raftfs.server.consensus import TermFile

if TYPE_CHECKING:
    from raftfs.config import NodeConfig

_IDENTITY_FILE: Final = "node.json"


class Identity(msgspec.Struct, frozen=True):
    """The content of ``node.json``: the member that owns the data. ``uuid`` identifies the data directory; it is
    generated at the first start, and only a recovery changes it."""

    uuid: str
    id: str
    cluster_id: str

    def require_matches_config(self, config: NodeConfig) -> None:
        if (self.id, self.cluster_id) != (config.id, config.cluster_id):
            raise ConfigError(
                f"data_dir {config.data_dir.absolute()} belongs to member {self.id!r} of cluster {self.cluster_id!r}, "
                f"not to {config.id!r} of {config.cluster_id!r}"
            )


class _StoredIdentity(Identity, frozen=True):
    """The on-disk form of an ``Identity``. ``crc`` covers the other fields, as a corrupt UUID can still look valid."""

    crc: int

    @classmethod
    def from_identity(cls, identity: Identity) -> _StoredIdentity:
        fields = identity.uuid, identity.id, identity.cluster_id
        return cls(*fields, google_crc32c.value(msgspec.json.encode(fields)))


def lock(data_dir: Path) -> int:
    """Lock a data directory until the returned descriptor is closed. Raises ConfigError if it is in use."""
    try:
        if not (data_dir / _IDENTITY_FILE).exists():
            fsync.make_directory(data_dir)  # its contents are durable only if its own entry is
        fd = os.open(data_dir / "lock", os.O_RDWR | os.O_CREAT, 0o600)
    except OSError as error:
        raise ConfigError(f"cannot use data_dir {data_dir}: {error.strerror}") from error
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        os.close(fd)
        raise ConfigError(f"data_dir {data_dir} is in use by another process; stop that node first") from None
    return fd


def made_ms(data_dir: Path) -> int:
    """Return the creation time of the data directory, by the machine's clock at that time; 0 if unknown."""
    try:
        return (data_dir / _IDENTITY_FILE).stat().st_mtime_ns // 1_000_000
    except OSError:
        return 0


def read_identity(data_dir: Path) -> Identity | None:
    """Return the identity of a data directory; None if no node was ever started on it. Raises CorruptData."""
    path = data_dir / _IDENTITY_FILE
    if not path.exists():
        if any((data_dir / "journal").glob("*.segment")):
            raise CorruptData(
                f"{path} is missing, so it is unknown which node the Raft log in this directory belongs to"
            )
        return None
    try:
        stored = msgspec.json.decode(path.read_bytes(), type=_StoredIdentity)
    except UNDECODABLE as error:
        raise CorruptData(f"{path} is corrupt: {error}") from error
    identity = Identity(stored.uuid, stored.id, stored.cluster_id)
    if stored != _StoredIdentity.from_identity(identity):
        raise CorruptData(f"{path} is corrupt: checksum mismatch")
    return identity


def write_identity(data_dir: Path, identity: Identity) -> None:
    """Write the identity durably to ``node.json``."""
    fsync.write_durably(data_dir / _IDENTITY_FILE, msgspec.json.encode(_StoredIdentity.from_identity(identity)))


def check_identity(config: NodeConfig, new_uuid: Callable[[], uuid.UUID] = uuid.uuid4) -> str:
    """Return the UUID of the node's data directory, creating an identity first if the directory is new. Raises
    ConfigError if the directory belongs to another member, or CorruptData if its record of votes is lost."""
    identity, term = read_identity(config.data_dir), config.data_dir / "journal" / "term"
    if identity is not None:
        TermFile(term, may_create=False).close()  # a member with an identity may have voted, so the file must exist
    else:
        fsync.make_directory(term.parent)
        TermFile.create(term)
        identity = Identity(str(new_uuid()), config.id, config.cluster_id)
        write_identity(config.data_dir, identity)
    identity.require_matches_config(config)
    return identity.uuid
