"""Transfers symbolic links as links. ``raftfs.client.local.stored_links`` has the rules."""

import os
import stat
from pathlib import Path
from typing import Any

from raftfs.client.api.store import StoreCalls
from raftfs.client.local.stored_links import TARGET_BYTES_MAX
from raftfs.common.disk.file_attributes import MODE, SYMLINK_TYPE, mode_text
from raftfs.models import Entry


async def fetch_link_target(client: StoreCalls, path: str, size: int, **options: Any) -> bytes:
    """Return the target of a stored link, for ``create_link``. ``options``: those of ``read``."""
    stop = TARGET_BYTES_MAX if size > TARGET_BYTES_MAX else None  # any file can claim to be a link
    return await client.read(path, stop=stop, **options)


async def upload_link(client: StoreCalls, local: Path, path: str, **options: Any) -> Entry:
    """Store a local link as a mount does. ``options``: those of ``write``. Also raises OSError."""
    target = os.fsencode(os.readlink(local))
    metadata = {MODE: mode_text(stat.S_IFLNK | 0o777)}
    return await client.write(path, target, content_type=SYMLINK_TYPE, metadata=metadata, parents=True, **options)
