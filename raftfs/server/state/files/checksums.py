"""Keeps a file's S3 ETag and checksums from being stored with other content.

They are metadata, so a program that writes back what it has read sends them along. Their rightful writers are told
apart by what they do: a gateway writes a key, a replicator or an import has its own kind of transaction, and any other
copier sets them again in a transaction (``raftfs.client.checksums.restated_checksums``). Copiers of the previous
release do not, so an ordinary write loses its checksums only on evidence against them.

These rules are part of the data format.
"""

import hashlib
import re
import sqlite3
from typing import Final

from raftfs.common.disk.file_attributes import CHECKSUM_KEYS, S3_SUMS
from raftfs.server.state.commands import CommitFile
from raftfs.server.state.context import CommandContext
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.namespace import VersionRow

_SUMS_KEY: Final = S3_SUMS[0]
_SHARED_BYTES_SQL: Final = """
    SELECT sum(length) FROM content_chunk new JOIN content_chunk old USING (offset, digest, length)
    WHERE new.content = ? AND old.content = ?"""


def metadata_for_content(
    db: sqlite3.Connection, context: CommandContext, command: CommitFile, content: int | None, old: VersionRow | None
) -> dict[str, str]:
    """Return the metadata of a write, without its checksums if they do not belong to its ``content``. ``old`` is the
    file that it overwrites; without one, ``content`` is not needed."""
    is_trusted = command.as_key or context.is_replicating or context.is_importing
    if _SUMS_KEY not in command.metadata or is_trusted or not _has_foreign_checksums(db, command, content, old):
        return command.metadata
    return {key: value for key, value in command.metadata.items() if key not in CHECKSUM_KEYS}


def _has_foreign_checksums(
    db: sqlite3.Connection, command: CommitFile, content: int | None, old: VersionRow | None
) -> bool:
    sums = command.metadata[_SUMS_KEY]
    if command.data is not None and (match := re.match(r"[0-9]+ ([0-9a-f]{32})(?: |\Z)", sums)):
        return match[1] != hashlib.md5(command.data, usedforsecurity=False).hexdigest()
    if old is None or namespace.decode_record(old.metadata).metadata.get(_SUMS_KEY) != sums:
        return False
    if content == old.content:  # a copy of the file itself
        return False
    # Only chunks can be compared: a node may lack the bytes of a small file, and all nodes must decide alike.
    (shared_bytes,) = db.execute(_SHARED_BYTES_SQL, (content, old.content)).fetchone()
    is_same: bool = shared_bytes == command.size == old.size
    return not is_same


def changes_without_checksums(context: CommandContext, changes: dict[str, str | None]) -> dict[str, str | None]:
    """Return the changes of a file's metadata without those that set an S3 checksum, except in a transaction."""
    if context.transaction is not None:
        return changes
    return {key: value for key, value in changes.items() if value is None or key not in S3_SUMS}
