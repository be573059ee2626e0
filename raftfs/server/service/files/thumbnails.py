"""Thumbnails of stored images, generated on request and cached in memory.

Each image is decoded in a separate process (``thumbnail_worker``), so that no stored file can harm the node. The
process starts quickly, so it is not reused.
"""

import asyncio
from asyncio.subprocess import PIPE, Process
from contextlib import aclosing
from pathlib import Path
from typing import Final

from cachetools import LRUCache

from raftfs import limits
from raftfs.common.interpreter import python_command
from raftfs.errors import NoThumbnail, Overloaded
from raftfs.server.service.files.reads import OpenFile

THUMBNAIL_PIXELS_MAX: Final = 50_000_000  # of the decoded image; a JPEG is decoded at an eighth of its size
THUMBNAIL_MEMORY_BYTES_MAX: Final = 768 * 1024 * 1024  # address space of the worker process
THUMBNAIL_S_MAX: Final = 10.0  # per image
THUMBNAILS_AT_ONCE_MAX: Final = 2
THUMBNAILS_WAITING_MAX: Final = 200  # requests
THUMBNAILS_KEPT_BYTES_MAX: Final = 32 * 1024 * 1024  # per node, in memory

_WORKER_SCRIPT: Final = str(Path(__file__).with_name("thumbnail_worker.py"))
_EXIT_NO_PILLOW: Final = 3
_WORKER_ARGUMENTS: Final = (
    limits.THUMBNAIL_SIDE_PIXELS,
    THUMBNAIL_PIXELS_MAX,
    THUMBNAIL_MEMORY_BYTES_MAX,
    round(THUMBNAIL_S_MAX),
)


class ThumbnailService:
    def __init__(self) -> None:
        # (inode, content revision) → the thumbnail, or the reason why there is none
        self._cache = LRUCache[tuple[int, int], bytes | str](THUMBNAILS_KEPT_BYTES_MAX, getsizeof=_cache_entry_bytes)
        self._semaphore = asyncio.Semaphore(THUMBNAILS_AT_ONCE_MAX)
        self._waiting = 0

    async def get(self, opened: OpenFile, timeout_s: float) -> bytes:
        """Return the WebP thumbnail of an image. Raises NoThumbnail, Overloaded, and the errors of reads."""
        stat = opened.stat
        key = stat.inode, stat.contents_revision
        found = self._cache.get(key)
        if found is None:
            if self._waiting >= THUMBNAILS_WAITING_MAX:
                raise Overloaded("too many thumbnails were requested at once", retry_after_s=1.0)
            self._waiting += 1
            try:
                async with asyncio.timeout(timeout_s), self._semaphore:
                    found = self._cache.get(key)  # another request may have generated it in the meantime
                    if found is None:
                        found = await _generate_thumbnail(opened)
                        self._cache[key] = found
            except TimeoutError:
                raise Overloaded("timed out waiting for other thumbnails to be generated", retry_after_s=1.0) from None
            finally:
                self._waiting -= 1
        if isinstance(found, str):
            raise NoThumbnail(f"cannot create a thumbnail of {stat.path}: {found}")
        return found


def _cache_entry_bytes(found: bytes | str) -> int:
    return len(found) + 200  # approximate overhead of the entry


async def _generate_thumbnail(opened: OpenFile) -> bytes | str:
    """Return the thumbnail, or the reason for a permanent failure. Other failures raise NoThumbnail or Overloaded."""
    if opened.stat.size > limits.THUMBNAIL_PICTURE_BYTES_MAX:
        return f"it has {opened.stat.size:,} bytes, and the limit is {limits.THUMBNAIL_PICTURE_BYTES_MAX:,}"
    command = python_command("thumbnail", ["-I", _WORKER_SCRIPT])
    process = await asyncio.create_subprocess_exec(
        *command, *map(str, _WORKER_ARGUMENTS), stdin=PIPE, stdout=PIPE, stderr=PIPE
    )
    try:
        # The worker limits its own CPU time; this timeout covers a busy machine or slow input.
        async with asyncio.timeout(2 * THUMBNAIL_S_MAX):
            await _send_image_to_worker(opened, process)
            image, problem = await process.communicate()
    except TimeoutError:
        raise Overloaded(f"the thumbnail of {opened.stat.path} was not ready in time", retry_after_s=1.0) from None
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    if process.returncode == _EXIT_NO_PILLOW:
        raise NoThumbnail("this node cannot create thumbnails, because Pillow is not installed")
    if process.returncode == 0 and image:
        return image
    return problem.decode("utf-8", "replace").strip()[-300:] or "it needs too much memory or time"


async def _send_image_to_worker(opened: OpenFile, process: Process) -> None:
    """Write the image to the worker's stdin. The worker may exit before it has read everything."""
    assert process.stdin is not None
    async with aclosing(opened.read(0, opened.stat.size)) as pieces:
        async for piece in pieces:
            try:  # not around the read, whose Unavailable is a ConnectionError too
                process.stdin.write(piece)
                await process.stdin.drain()
            except ConnectionError:
                break
    process.stdin.close()
