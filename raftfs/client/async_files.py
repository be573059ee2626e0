"""Recognizes, reads and writes a caller's asynchronous files. They are used on the caller's event loop.

Many of them are also iterable, but by lines, and a line can be as large as the file. So ``read`` takes precedence.
"""

import errno
import inspect
from collections.abc import AsyncIterable, AsyncIterator
from typing import Any

from raftfs.limits import CLIENT_BLOCK_BYTES


def _has_async(file: object, method: str) -> bool:
    return inspect.iscoroutinefunction(getattr(file, method, None))


def _has_sized_read(file: Any) -> bool:
    if not _has_async(file, "read"):
        return False
    try:
        inspect.signature(file.read).bind(CLIENT_BLOCK_BYTES)
    except TypeError:
        return False
    return True


def is_multipart_part(source: object) -> bool:
    """Return True for a part of aiohttp's multipart reader, whose ``read`` would load all of it."""
    return _has_async(source, "read_chunk") and hasattr(source, "at_eof")


def _is_http_message(source: object) -> bool:
    """Return True for aiohttp's requests and responses, whose ``read`` would load the whole body."""
    if not _has_async(source, "read"):  # first, because ``content`` of another class may load the body
        return False
    content = getattr(source, "content", None)
    return _has_sized_read(content) and hasattr(content, "at_eof")


def iter_async_file(source: object) -> AsyncIterator[bytes] | None:
    """Return the data of an asynchronous file, or None for any other object. It needs no event loop, but looks up
    attributes, which may run the code of a blocking file."""
    if is_multipart_part(source):
        return _read_part(source)
    if _has_sized_read(source):
        return _read_blocks(source)
    if _is_http_message(source):
        return _read_message(source)
    return None


def iter_async_blocks(source: object) -> AsyncIterator[bytes] | None:
    """Like ``iter_async_file``, but also for an asynchronous iterable."""
    blocks = iter_async_file(source)
    if blocks is None and isinstance(source, AsyncIterable):
        return aiter(source)
    return blocks


async def _read_blocks(file: Any) -> AsyncIterator[bytes]:
    while True:
        block = await file.read(CLIENT_BLOCK_BYTES)
        if block is None:
            raise BlockingIOError(errno.EAGAIN, "the file has no data yet, and has not ended: pass a blocking file")
        if isinstance(block, str):
            raise TypeError("data must be bytes, but the file returned text; open the file with 'rb'")
        if not block:
            return
        yield block


async def _read_part(part: Any) -> AsyncIterator[bytes]:
    while not part.at_eof():  # an empty chunk is not the end
        yield await part.read_chunk(CLIENT_BLOCK_BYTES)


async def _read_message(message: Any) -> AsyncIterator[bytes]:
    if message.content.at_eof():  # the body is empty, or an earlier ``read`` has cached it
        yield await message.read()
        return
    async for block in _read_blocks(message.content):
        yield block


async def find_position(file: Any) -> int | None:
    """Return the position of an asynchronous file, or None if it cannot seek back there."""
    # Starlette's UploadFile has no ``tell``, but exposes the file that it wraps.
    teller = file if hasattr(file, "tell") else getattr(file, "file", None)
    if not _has_async(file, "seek") or not hasattr(teller, "tell"):
        return None
    try:
        position: int = await _resolve(teller.tell())  # type: ignore[union-attr]
    except OSError:  # a pipe
        return None
    return position


def is_async_target(target: object) -> bool:
    if not hasattr(target, "write"):
        return _has_async(target, "send")  # anyio's streams
    return _has_async(target, "write") or _has_async(target, "drain")  # the latter: asyncio.StreamWriter


async def write_block(target: Any, block: bytes) -> None:
    """Write all of a block, and wait until the target can take more."""
    if not hasattr(target, "write"):
        await target.send(block)
    elif not _has_async(target, "write"):
        target.write(block)
        await target.drain()
    else:
        while block:  # an unbuffered file may write only a part
            written = await target.write(block)
            if not isinstance(written, int):
                break  # many file-like objects return nothing
            block = block[written:]


async def flush(target: Any) -> None:
    if hasattr(target, "flush"):
        await _resolve(target.flush())


async def _resolve(result: Any) -> Any:
    return await result if inspect.isawaitable(result) else result


def reject_async_file(name: str, file: object) -> None:
    """Raise TypeError if the argument ``name`` of a blocking call is an asynchronous file. An asynchronous iterable
    that can run on the client's own event loop, such as a file of anyio, is accepted."""
    if isinstance(file, AsyncIterable) and not _is_bound_to_event_loop(file):
        return
    if iter_async_file(file) is not None or is_async_target(file):
        raise async_source_error(name, file)


def _is_bound_to_event_loop(file: object) -> bool:
    packages = {kind.__module__.partition(".")[0] for kind in type(file).__mro__}
    if not packages.isdisjoint(("aiofiles", "aiohttp", "asyncio", "raftfs")):
        return True
    return hasattr(file, "_loop")  # the usual name in other libraries


def async_source_error(name: str, source: object) -> TypeError:
    return TypeError(
        f"{name} is asynchronous ({type(source).__name__}), so the blocking client cannot use it: use "
        "raftfs.AsyncClient and await the call, or pass a blocking file"
    )
