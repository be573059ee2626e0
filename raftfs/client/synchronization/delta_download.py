"""Delta downloads: updates a large local file by downloading only the chunks that differ.

The new version is assembled next to the target in a file with a fixed name, so a download can resume after the process
is killed. A chunk is reused if that file or the old version has data with the right digest at the same offset.
"""

import fcntl
import os
import sys
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

from blake3 import blake3

from raftfs.client.api import transfer
from raftfs.client.api.chunk_lists import ChunkWithOffset, chunks_with_offsets
from raftfs.client.api.exact_ranges import read_exactly
from raftfs.client.api.store import StoreCalls
from raftfs.client.local import durability, modes, stored_links
from raftfs.client.local.files import DownloadTarget, MayReplace, copy_permissions, default_file_mode
from raftfs.client.threads import run_in_thread
from raftfs.common.disk import portability
from raftfs.common.revisions import StoreRevision
lazy from raftfs.client.export_pages import TreeEntry

assert sys.platform != "win32"  # Windows cannot replace an open file


_CONCURRENT_CHUNKS: Final = 4


async def download_delta(
    client: StoreCalls,
    entry: TreeEntry,
    local: Path,
    revision: StoreRevision,
    on_bytes: Callable[[int], None],
    mtime_ns: int,
    may_replace: MayReplace | None = None,
) -> bool:
    """Update the local file to match ``entry`` at ``revision``. Return False, with nothing changed, if another process
    is downloading it or the partial file cannot be created. Raises OSError and the errors of ``AsyncClient.read``."""
    if stored_links.is_created_link(local):
        return False
    target = Path(os.path.realpath(local))
    with ExitStack() as stack:
        opened = await run_in_thread(_open_partial_and_old_file, target, stack)
        if opened is None:
            return False
        partial, new, old = opened
        done = 0

        async def get(chunk: ChunkWithOffset) -> None:
            nonlocal done
            start, digest, length = chunk
            if not await run_in_thread(_try_reuse_chunk, new, old, start, digest, length):
                data = await read_exactly(client, entry.path, start, start + length, revision)
                await run_in_thread(_write_at, new, data, start)
            done += length
            on_bytes(done)

        await transfer.for_each(chunks_with_offsets(entry.chunks), get, _CONCURRENT_CHUNKS)
        may_finish = None if may_replace is None else lambda: may_replace(local)
        await run_in_thread(_install_download, target, partial, new, entry, mtime_ns, may_finish)
    return True


def _open_partial_and_old_file(target: Path, stack: ExitStack) -> tuple[Path, int, int | None] | None:
    """Open and lock the partial file, and open the old version. Return the partial file's path and both descriptors, or
    None if another process holds the lock or a file cannot be opened."""
    partial = target.with_name(f".{target.name[:50]}.sync.part")
    try:
        new = os.open(partial, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
        stack.callback(os.close, new)
        fcntl.flock(new, fcntl.LOCK_EX | fcntl.LOCK_NB)
        if not os.path.samestat(os.fstat(new), os.lstat(partial)):  # another process has just finished it
            return None
        portability.set_mode(new, 0o600)  # a killed run may have given it another version's mode
        old = None
        with suppress(FileNotFoundError):
            old = os.open(target, os.O_RDONLY | os.O_CLOEXEC)
            stack.callback(os.close, old)
    except OSError:
        return None
    return partial, new, old


def _try_reuse_chunk(new: int, old: int | None, start: int, digest: str, length: int) -> bool:
    """Return True if the new file already has the chunk, or if it could be copied from the old version."""
    if blake3(os.pread(new, length, start)).hexdigest() == digest:
        return True
    data = b"" if old is None else os.pread(old, length, start)
    if blake3(data).hexdigest() != digest:
        return False
    _write_at(new, data, start)
    return True


def _write_at(file: int, data: bytes, start: int) -> None:
    view = memoryview(data)
    while view:
        written = os.pwrite(file, view, start)
        view, start = view[written:], start + written


def _install_download(
    target: Path, partial: Path, new: int, entry: TreeEntry, mtime_ns: int, may_finish: Callable[[], bool] | None
) -> None:
    """Truncate the new file to its size, give it the old file's mode and owner, and rename it over the target."""
    mode = modes.stored_mode(entry.metadata)
    os.ftruncate(new, entry.size)
    try:
        copy_permissions(new, target, os.stat(target), mode)
    except FileNotFoundError:
        with suppress(OSError):
            os.fchmod(new, default_file_mode(target, mode))
    with os.fdopen(os.dup(new), "rb") as file:
        DownloadTarget(target, file, partial, mtime_ns, may_finish=may_finish, stored_mode=mode).finish()
    durability.flush_directories([target.parent])
