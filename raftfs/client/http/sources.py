"""Reads the files and iterables that a caller passes as data. Everything here runs the caller's code, and may block."""

import errno
import inspect
import io
import os
import select
import sys
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import IO, Final, cast

from raftfs.limits import CLIENT_BLOCK_BYTES

_BATCH_S_MAX: Final = 0.05  # a slow producer's data is passed on after this time, so that progress and timeouts work
_BUFFERED_FILES: Final = (io.BufferedReader, io.BufferedRandom)


def iter_blocks(source: object) -> Iterator[bytes]:
    """Return the data of a binary file or an iterable in blocks. Raises TypeError for other objects."""
    is_file = hasattr(source, "read")
    if isinstance(source, (str, io.TextIOBase)) or not (is_file or isinstance(source, Iterable)):
        raise TypeError(f"data must be bytes, not {type(source).__name__}{_type_error_hint(source)}")
    if is_file and inspect.iscoroutinefunction(cast("IO[bytes]", source).read):
        raise TypeError(f"data cannot be read in blocks, because `read` of {type(source).__name__} takes no size")
    if is_file:
        return _join_small_chunks(read_blocks(cast("IO[bytes]", source)))
    return _join_small_chunks(cast("Iterable[object]", source))


def _join_small_chunks(chunks: Iterable[object]) -> Iterator[bytes]:
    """Each block costs a switch of threads, which takes hundreds of times as long as producing a row."""
    batch: list[bytes] = []
    size = 0
    due_s = time.monotonic() + _BATCH_S_MAX
    for chunk in chunks:
        data = as_bytes(chunk)  # a copy, because the producer may reuse its buffer
        batch.append(data)
        size += len(data)
        if size >= CLIENT_BLOCK_BYTES or time.monotonic() >= due_s:
            yield b"".join(batch)
            batch.clear()
            size = 0
            due_s = time.monotonic() + _BATCH_S_MAX
    if batch:
        yield b"".join(batch)


def read_blocks(file: IO[bytes]) -> Iterator[bytes]:
    # read1 returns what a pipe currently holds, without waiting for a full block. Another class may lack it, or
    # inherit one that bypasses its own ``read``.
    read = file.read1 if type(file) is io.BufferedReader else file.read
    while True:
        block: bytes | None = read(CLIENT_BLOCK_BYTES)
        if not block and _wait_readable_if_nonblocking(file):
            block = read(CLIENT_BLOCK_BYTES)
        if block is None:
            raise BlockingIOError(errno.EAGAIN, "the file has no data yet, and has not ended: pass a blocking file")
        if inspect.isawaitable(block):
            raise _awaitable_error(block)
        if not block:
            return
        yield block


def _awaitable_error(result: object) -> TypeError:
    if inspect.iscoroutine(result):
        result.close()
    return TypeError("the file's `read` returned an awaitable: declare it with `async def`, and use AsyncClient")


def is_plain_file(file: object) -> bool:
    """Return True for Python's own files. They run none of the caller's code, and ``read`` agrees with ``seek``."""
    if type(file) in _BUFFERED_FILES:
        file = cast("io.BufferedReader", file).raw
    return type(file) in (io.FileIO, io.BytesIO)


def find_file_name(source: object) -> str | None:
    """Return the last component of a local path, or of the one from which a plain file was opened. Other objects have
    no name, or one that says little about their data, such as that of the archive which they decompress."""
    if isinstance(source, (str, os.PathLike)):
        return Path(source).name
    path = getattr(source, "name", None) if is_plain_file(source) else None
    if isinstance(path, (str, os.PathLike)) and path != "<stdin>":
        return Path(path).name
    return None


def measure_rest(file: IO[bytes]) -> int | None:
    """Return the number of bytes that a file reports after its position, or None if it cannot tell."""
    if inspect.iscoroutinefunction(getattr(file, "read", None)) or not can_rewind(file):
        return None
    start = file.tell()
    try:
        file.seek(0, os.SEEK_END)
        return max(0, file.tell() - start)
    except OSError:  # some kernel files cannot seek to their end
        return None
    finally:
        file.seek(start)


def can_rewind(file: object) -> bool:
    # A GzipFile claims to be seekable even if it reads from a pipe.
    layers = (file, getattr(file, "fileobj", None) or file)
    try:
        return all(cast("IO[bytes]", layer).seekable() for layer in layers)
    except AttributeError:  # also raised inside the method by a member of a streamed tar archive
        return False


def _type_error_hint(source: object) -> str:
    if isinstance(source, str):
        return "; use write_text, or convert the text with text.encode()"
    if isinstance(source, io.TextIOBase):
        return "; open the file with 'rb'"
    return "; use put to upload a local file" if isinstance(source, os.PathLike) else ""


def _wait_readable_if_nonblocking(file: IO[bytes]) -> bool:
    """Wait until a non-blocking file has data or EOF. Return False for a blocking file: its empty read was EOF."""
    if sys.platform == "win32":
        return False
    try:
        # Asking a SpooledTemporaryFile for its descriptor would move it to the disk.
        if can_rewind(file) or os.get_blocking(file.fileno()):
            return False
    except AttributeError, OSError, ValueError:  # it has no descriptor, or has closed itself at its end
        return False
    poller = select.poll()
    poller.register(file.fileno(), select.POLLIN)
    poller.poll()
    return True


def as_bytes(chunk: object) -> bytes:
    if isinstance(chunk, bytes):
        return chunk
    if isinstance(chunk, (bytearray, memoryview)):
        return bytes(chunk)
    raise TypeError(f"file contents must be bytes, but the iterable yielded {type(chunk).__name__}")
