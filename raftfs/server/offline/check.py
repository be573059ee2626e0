"""Read-only checks of the data directory and the certificates named in a node's configuration.

The node may be running, so these checks neither take its lock nor open its database: even a read-only SQLite connection
can leave files behind that belong to the wrong user.
"""

from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from raftfs.common.disk.read_errors import open_checked
from raftfs.common.disk.space import Space
from raftfs.common.net.certificates import read
from raftfs.common.net.tls import node_credentials, peer_credentials
from raftfs.config import NodeConfig
from raftfs.errors import ConfigError, CorruptData
from raftfs.server import chunk_disk
from raftfs.server.chunks.disk_space import open_chunk_space
from raftfs.server.consensus import RejoinFile
from raftfs.server.data_directory import read_identity
from raftfs.server.state import reject_newer_format

_SQLITE_MAGIC: Final = b"SQLite format 3\0"
_USER_VERSION: Final = slice(60, 64)
"""The offset of ``user_version``, which holds the data format, in the first page (SQLite file format, 1.3.16)."""


def check_files(config: NodeConfig) -> list[str]:
    """Check the data directory and the other files, and return notes for the operator. Raises ConfigError (an unusable
    file, another member's data), CorruptData (only obvious corruption; see fsck) or DataTooNew."""
    for provider in config.auth.providers if config.auth else ():
        from raftfs.server.service.sign_in.provider_files import read_provider_files

        read_provider_files(provider)
    return [*_check_certificates(config), *_check_data_dir(config)]


def _check_certificates(config: NodeConfig) -> list[str]:
    """Try the certificates as a reload does. A proxy may hide that of the client port, so its failures are notes."""
    if config.peer_tls is not None:
        failures = list(peer_credentials(config.peer_tls, config.id).failed_uses.values())
        cert = config.peer_tls.cert
        names = read(cert)[0].names
        if config.id not in names:  # TLS also accepts a wildcard, but members do not
            raise ConfigError(
                f"peer_tls: the certificate {cert} is not issued for {config.id}, but for {', '.join(names)}"
            )
        if failures:
            raise ConfigError(failures[0])
    if config.client_tls is None:
        return []
    host = urlsplit(config.me.url).hostname
    credentials = node_credentials(config.client_tls, ask=config.auth is not None, host=host)
    return list(dict.fromkeys(credentials.failed_uses.values()))


def _check_data_dir(config: NodeConfig) -> list[str]:
    directory = config.data_dir.absolute()
    try:
        if not directory.exists():
            near = next(parent for parent in directory.parents if parent.exists())
            return [
                f"{directory} does not exist yet; the node creates it at its first start, which requires write access "
                f"to {near}"
            ]
        if not directory.is_dir():
            raise ConfigError(f"data_dir {directory} is not a directory")
        return _check_existing_data(config, directory)
    except PermissionError as error:
        raise ConfigError(
            f"cannot read data_dir {directory}: {error.strerror}; run this command as the directory's owner"
        ) from error


def _check_existing_data(config: NodeConfig, directory: Path) -> list[str]:
    if (identity := read_identity(directory)) is not None:
        identity.require_matches_config(config)
    chunk_disk.require_usable(config)
    notes = [] if identity is not None else [f"{directory} contains no data yet"]
    mark = RejoinFile(directory)
    if mark.content is not None:
        notes.append(f"this member lost data and is rejoining the cluster: {'; '.join(mark.content.damaged)}")
    _require_supported_format(directory / "state.db")
    space = Space(directory, config.reserve_bytes)
    chunk_space = open_chunk_space(space, config.reserve_bytes)
    notes += [one.describe() for one in dict.fromkeys([space, chunk_space]) if one.full]
    return notes


def _require_supported_format(path: Path) -> None:
    """Raise DataTooNew if this release does not support the database's format. The first page has the format as of the
    last checkpoint, so a database that passes may still be too new."""
    try:
        with open_checked(path) as file:
            head = file.read(100)
    except FileNotFoundError:
        return
    if not head:
        return  # the first start was interrupted: the tables are still in the write-ahead log
    if not head.startswith(_SQLITE_MAGIC):
        raise CorruptData(f"{path} is corrupt at offset 0: it is not a SQLite database")
    reject_newer_format(path, int.from_bytes(head[_USER_VERSION], "big"))
