"""Ownership of a data directory: it is used by one process at a time, and belongs to one member permanently."""

import fcntl
import logging
import os
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import google_crc32c
import msgspec

from raftfs.common.disk import fsync
from raftfs.common.disk.mapped_writes import guard_mapped_writes
from raftfs.common.disk.permissions import describe_permission_error, describe_user
from raftfs.common.disk.read_errors import read_file
from raftfs.common.disk.space import Space
from raftfs.common.net.decoding import UNDECODABLE
from raftfs.errors import ConfigError, CorruptData
from raftfs.server.consensus import TermFile
from raftfs.server.state.storage.sqlite_library import check_sqlite_library
lazy from raftfs.config import NodeConfig

_log = logging.getLogger(__name__)

LOCK_FILE: Final = "lock"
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
    """Lock a data directory until the returned descriptor is closed. Raises ConfigError if it is in use, if this
    user lacks permissions for it, or if this Python's SQLite is unsupported."""
    check_sqlite_library()  # here, because a node and every offline tool lock the directory before they change it
    try:
        if not (data_dir / _IDENTITY_FILE).exists():
            fsync.make_directory(data_dir)  # its contents are durable only if its own entry is
        fd = os.open(data_dir / LOCK_FILE, os.O_RDWR | os.O_CREAT, 0o600)
    except PermissionError as error:
        raise explain_permission_error(error, data_dir) from error
    except OSError as error:
        raise ConfigError(f"cannot use data_dir {data_dir}: {error.strerror}") from error
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        os.close(fd)
        raise ConfigError(f"data_dir {data_dir} is in use by another process; stop that node first") from None
    try:
        with explaining_permission_errors(data_dir):
            _require_access(data_dir)
    except BaseException:
        os.close(fd)
        raise
    _warn_if_root_uses_data_of_another_user(data_dir)
    return fd


@contextmanager
def offline_access(data_dir: Path) -> Iterator[None]:
    """Let a tool use a stopped node's data directory in the ``with`` block, also on a full disk. Raises what ``lock``
    raises."""
    fd = lock(data_dir)
    try:
        with guard_mapped_writes(Space(data_dir)):
            yield
    finally:
        os.close(fd)


def explain_permission_error(error: PermissionError, data_dir: Path) -> ConfigError:
    if not os.path.exists(data_dir):
        user = describe_user(os.geteuid())
        return ConfigError(
            f"cannot use data_dir {data_dir}: {error.strerror}. Create it for user {user}, and let that user access "
            "its parent directories"
        )
    return ConfigError(f"cannot use data_dir {data_dir}: {describe_permission_error(error, data_dir)}")


@contextmanager
def explaining_permission_errors(data_dir: Path) -> Iterator[None]:
    """Turn a PermissionError in a block that uses only files in ``data_dir`` into a ConfigError with the remedy."""
    try:
        yield
    except PermissionError as error:
        raise explain_permission_error(error, data_dir) from error


def _require_access(data_dir: Path) -> None:
    """Raise PermissionError unless this process can write the log, the database and the packs, and list the chunk
    directories. Owners do not matter: a container may have access through a group or a capability."""
    for directory in (data_dir / "journal", data_dir / "state.db-packs"):
        with suppress(FileNotFoundError, NotADirectoryError):
            for path in directory.iterdir():
                _require_writable(path)
    for suffix in ("", "-wal", "-shm", "-sums"):
        _require_writable(data_dir / f"state.db{suffix}")
    with suppress(FileNotFoundError, NotADirectoryError), os.scandir(data_dir / "chunks") as entries:
        for entry in entries:
            if len(entry.name) == len("ff"):  # not, for example, the lost+found of a separate file system
                os.scandir(entry.path).close()


def _require_writable(path: Path) -> None:
    if not os.access(path, os.R_OK | os.W_OK):  # which ignores capabilities, and does not give the reason
        with suppress(FileNotFoundError, IsADirectoryError):
            os.close(os.open(path, os.O_RDWR))


def _warn_if_root_uses_data_of_another_user(data_dir: Path) -> None:
    """This is no error, because a container may always run as root on a volume that another user has filled."""
    if os.geteuid() != 0:
        return
    identity = data_dir / _IDENTITY_FILE
    owner_uid = (identity if identity.exists() else data_dir).stat().st_uid
    if owner_uid != 0:
        owner = describe_user(owner_uid)
        _log.warning(
            "running as root, but %s belongs to user %s, who cannot read the files that root creates. Run raftfs as "
            "that user, or run this before the node next starts as that user: chown -R %s %s",
            data_dir,
            owner,
            owner,
            data_dir,
        )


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
        stored = msgspec.json.decode(read_file(path), type=_StoredIdentity)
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
        # The term file first: an identity without one means that a vote may have been lost.
        TermFile.create(term)
        identity = Identity(str(new_uuid()), config.id, config.cluster_id)
        write_identity(config.data_dir, identity)
    identity.require_matches_config(config)
    return identity.uuid
