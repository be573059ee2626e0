"""``AsyncClient`` transfers the asynchronous files of real libraries in blocks, in every call that takes a file."""

import asyncio
import io
import random
import socket
import tracemalloc
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import aiofiles
import aiohttp
import anyio
import pytest
import uvicorn
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from anyio.streams.file import FileReadStream, FileWriteStream
from fastapi import FastAPI, UploadFile

from raftfs import AsyncClient, AsyncReadingTransaction, Client, Transaction, errors, limits
from raftfs.client.http.spool import TRANSACTION_MEMORY_BYTES_MAX

Use = Callable[[Any], Awaitable[object]]
DATA = random.Random(1).randbytes(2 * limits.CLIENT_BLOCK_BYTES + 17).replace(b"\n", b"-")


class Place(NamedTuple):
    fs: AsyncClient
    local: Path
    remote: str


@pytest.fixture
def place(fs: AsyncClient, tmp_path: Path, folder: str) -> Place:
    return Place(fs, tmp_path / "file", f"{folder}-other")


@asynccontextmanager
async def serving(handle: Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]) -> AsyncIterator[str]:
    async with RawTestServer(handle) as server:
        yield str(server.make_url("/"))


async def post(url: str, body: object) -> None:
    async with aiohttp.ClientSession() as session, session.post(url, data=body) as response:
        assert response.status == 200, await response.text()


async def receive(body: object, use: Use) -> None:
    """Send a body to a server of aiohttp, whose handler calls ``use`` with the request."""

    async def handle(request: web.BaseRequest) -> web.Response:
        await use(request)
        return web.Response()

    async with serving(handle) as url:
        await post(url, body)


def form(*files: bytes) -> aiohttp.FormData:
    data = aiohttp.FormData()
    for number, contents in enumerate(files):
        data.add_field("file", io.BytesIO(contents), filename=str(number))
    return data


async def aiohttp_request(place: Place, data: bytes, use: Use) -> None:
    await receive(io.BytesIO(data), use)


async def aiohttp_request_content(place: Place, data: bytes, use: Use) -> None:
    await receive(io.BytesIO(data), lambda request: use(request.content))


async def aiohttp_part(place: Place, data: bytes, use: Use) -> None:
    async def use_first_part(request: web.BaseRequest) -> None:
        parts: Any = await request.multipart()
        await use(await parts.next())
        assert await (await parts.next()).read() == b"the next part"

    await receive(form(data, b"the next part"), use_first_part)


async def aiohttp_response(place: Place, data: bytes, use: Use) -> None:
    async def handle(request: web.BaseRequest) -> web.Response:
        return web.Response(body=io.BytesIO(data))

    async with serving(handle) as url, aiohttp.ClientSession() as session, session.get(url) as response:
        await use(response)


async def aiohttp_cached_response(place: Place, data: bytes, use: Use) -> None:
    async def read_and_use(response: aiohttp.ClientResponse) -> None:
        await response.read()
        await use(response)

    await aiohttp_response(place, data, read_and_use)


async def fastapi_upload(place: Place, data: bytes, use: Use) -> None:
    app = FastAPI()

    @app.post("/")
    async def upload(file: UploadFile) -> None:
        await use(file)

    server = uvicorn.Server(uvicorn.Config(app, log_config=None, lifespan="off", ws="none"))
    with socket.create_server(("127.0.0.1", 0)) as listener:
        running = asyncio.create_task(server.serve([listener]))
        try:
            await post(f"http://127.0.0.1:{listener.getsockname()[1]}/", form(data))
        finally:
            server.should_exit = True
            await running


@asynccontextmanager
async def stream_pair() -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
    near, far = socket.socketpair()
    reader, unused = await asyncio.open_connection(sock=near)
    _, writer = await asyncio.open_connection(sock=far)
    try:
        yield reader, writer
    finally:
        writer.close()
        unused.close()


async def stream_reader(place: Place, data: bytes, use: Use) -> None:
    async def send() -> None:
        for start in range(0, len(data), limits.CLIENT_BLOCK_BYTES):
            writer.write(data[start : start + limits.CLIENT_BLOCK_BYTES])
            await writer.drain()
        writer.write_eof()

    async with stream_pair() as (reader, writer):
        await asyncio.gather(send(), use(reader))


async def local_source(open_file: Callable[[Path], Awaitable[Any]], place: Place, data: bytes, use: Use) -> None:
    place.local.write_bytes(data)
    file = await open_file(place.local)
    try:
        await use(file)
    finally:
        await (file.aclose() if hasattr(file, "aclose") else file.close())


async def own_reader(place: Place, data: bytes, use: Use) -> None:
    await place.fs.write(place.remote, data)
    async with place.fs.open(place.remote, "rb") as file:
        await use(file)


SOURCES: dict[str, Callable[[Place, bytes, Use], Awaitable[None]]] = {
    "aiohttp request": aiohttp_request,
    "aiohttp content": aiohttp_request_content,
    "aiohttp part": aiohttp_part,
    "aiohttp response": aiohttp_response,
    "aiohttp cached response": aiohttp_cached_response,
    "FastAPI": fastapi_upload,
    "StreamReader": stream_reader,
    "aiofiles": partial(local_source, lambda path: aiofiles.open(path, "rb")),
    "anyio file": partial(local_source, lambda path: anyio.open_file(path, "rb")),
    "anyio stream": partial(local_source, FileReadStream.from_path),
    "raftfs": own_reader,
}


async def in_transaction(method: str, fs: AsyncClient, path: str, source: Any) -> None:
    async with fs.transaction() as tx:
        getattr(tx, method)(path, source)


CALLS: dict[str, Callable[[AsyncClient, str, Any], Awaitable[object]]] = {
    "write": lambda fs, path, source: fs.write(path, source, checksum=True),
    "append": lambda fs, path, source: fs.append(path, source),
    "put": lambda fs, path, source: fs.put(source, path, progress=lambda progress: None),
    "tx.write": partial(in_transaction, "write"),
    "tx.put": lambda fs, path, source: fs.transact(lambda tx: tx.put(source, path)),
    "tx.append": partial(in_transaction, "append"),
}


@pytest.mark.parametrize("source", SOURCES)
async def test_every_call_stores_the_whole_source(place: Place, folder: str, source: str) -> None:
    for name, data in [("write", b""), ("tx.write", b""), *((name, DATA) for name in CALLS)]:
        path = f"{folder}-{name}-{len(data)}"
        await SOURCES[source](place, data, partial(CALLS[name], place.fs, path))
        assert await place.fs.read(path) == data, name


@pytest.mark.parametrize("source", ["aiohttp request", "aiohttp part", "aiohttp response", "aiofiles", "anyio file"])
async def test_memory_does_not_grow_with_the_source(place: Place, folder: str, source: str) -> None:
    size = 4 * TRANSACTION_MEMORY_BYTES_MAX

    async def copy(file: Any) -> None:
        tracemalloc.start()
        try:
            await Transaction().write(folder, file)  # without a commit, because the node runs in this process
            assert tracemalloc.get_traced_memory()[1] < size / 2
        finally:
            tracemalloc.stop()

    await SOURCES[source](place, bytes(size), copy)


async def local_target(open_file: Callable[[Path], Awaitable[Any]], place: Place, use: Use) -> bytes:
    file = await open_file(place.local)
    try:
        await use(file)
        return place.local.read_bytes()  # before it is closed, so it must have been flushed
    finally:
        await (file.aclose() if hasattr(file, "aclose") else file.close())


async def own_writer(place: Place, use: Use) -> bytes:
    async with place.fs.open(place.remote, "wb") as file:
        await use(file)
    return await place.fs.read(place.remote)


async def stream_writer(place: Place, use: Use) -> bytes:
    async def send() -> None:
        await use(writer)
        assert writer.transport.get_write_buffer_size() < limits.CLIENT_BLOCK_BYTES / 4, "it was not drained"
        writer.write_eof()

    async with stream_pair() as (reader, writer):
        _, data = await asyncio.gather(send(), reader.read())
    return data


async def aiohttp_stream_response(place: Place, use: Use) -> bytes:
    async def handle(request: web.BaseRequest) -> web.StreamResponse:
        response = web.StreamResponse()
        await response.prepare(request)
        await use(response)
        return response

    async with serving(handle) as url, aiohttp.ClientSession() as session, session.get(url) as response:
        return await response.read()


TARGETS: dict[str, Callable[[Place, Use], Awaitable[bytes]]] = {
    "aiofiles": partial(local_target, lambda path: aiofiles.open(path, "wb")),
    "anyio file": partial(local_target, lambda path: anyio.open_file(path, "wb")),
    "anyio stream": partial(local_target, lambda path: asyncio.to_thread(lambda: FileWriteStream(path.open("wb", 0)))),
    "raftfs": own_writer,
    "StreamWriter": stream_writer,
    "aiohttp response": aiohttp_stream_response,
}


@pytest.mark.parametrize("data", [b"", b"short", DATA], ids=len)
@pytest.mark.parametrize("target", TARGETS)
async def test_get_writes_the_whole_file(place: Place, folder: str, target: str, data: bytes) -> None:
    await place.fs.write(folder, data)
    assert await TARGETS[target](place, partial(place.fs.get, folder)) == data


async def test_get_repeats_a_partial_write(fs: AsyncClient, folder: str) -> None:
    received = bytearray()

    class Unbuffered:
        async def write(self, data: bytes) -> int:
            received.extend(data[:100_000])
            return min(len(data), 100_000)

    await fs.write(folder, DATA)
    await fs.get(folder, Unbuffered())
    assert received == DATA


@pytest.mark.parametrize("call", CALLS)
@pytest.mark.parametrize("is_multipart", [False, True])
async def test_aborted_upload_stores_nothing(fs: AsyncClient, folder: str, call: str, is_multipart: bool) -> None:
    is_reading = asyncio.Event()
    storing: asyncio.Future[asyncio.Future[object]] = asyncio.Future()

    async def handle(request: web.BaseRequest) -> web.Response:
        source = await (await request.multipart()).next() if is_multipart else request
        storing.set_result(asyncio.ensure_future(CALLS[call](fs, folder, source)))
        is_reading.set()
        await asyncio.wait([storing.result()])
        return web.Response()

    async with RawTestServer(handle) as server:
        _, writer = await asyncio.open_connection(server.host, server.port)
        writer.write(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 9000000\r\n")
        writer.write(b"Content-Type: multipart/form-data; boundary=x\r\n\r\n")
        writer.write(b'--x\r\nContent-Disposition: form-data; name="a"\r\n\r\n' + DATA)
        await is_reading.wait()
        writer.close()
        with pytest.raises(ConnectionError):
            await storing.result()
    assert not await fs.exists(folder)


def stream_of(data: bytes, *, ends: bool = True) -> asyncio.StreamReader:
    stream = asyncio.StreamReader()
    stream.feed_data(data)
    if ends:
        stream.feed_eof()
    return stream


async def test_repeated_commit_stores_the_whole_stream(fs: AsyncClient, folder: str) -> None:
    tx = Transaction()
    tx.write(f"{folder}/a", stream_of(DATA))
    with pytest.raises(errors.NotFound):
        await fs._commit(tx)
    await fs.mkdir(folder)
    await fs._commit(tx)
    assert await fs.read(f"{folder}/a") == DATA


@pytest.mark.parametrize("source", ["aiohttp content", "aiohttp part", "FastAPI", "aiofiles", "generator"])
async def test_repeated_function_stores_the_whole_source(place: Place, folder: str, source: str) -> None:
    attempts = []

    async def store(file: Any, tx: AsyncReadingTransaction) -> None:
        attempts.append(await tx.exists(f"{folder}-conflict"))
        if attempts == [False]:
            await place.fs.write(f"{folder}-conflict", b"")
        tx.write(folder, file)

    async def transact(file: Any) -> None:
        await place.fs.transact(partial(store, file))

    if source == "generator":
        await transact(block for block in [DATA])
    else:
        await SOURCES[source](place, DATA, transact)
    assert attempts == [False, True]
    assert await place.fs.read(folder) == DATA


async def test_commit_after_an_interrupted_read_stores_nothing(fs: AsyncClient, folder: str) -> None:
    stream = stream_of(b"the start", ends=False)
    tx = Transaction()
    tx.write(folder, stream)
    with pytest.raises(errors.DeadlineExceeded) as raised:
        await fs._commit(tx, timeout=0.05)
    assert raised.value.outcome == "not_applied"
    stream.feed_data(b" and the rest")
    stream.feed_eof()
    with pytest.raises(ValueError, match="incomplete"):
        await fs._commit(tx)
    assert not await fs.exists(folder)


@pytest.mark.parametrize("source", ["aiohttp part", "StreamReader", "aiofiles", "FastAPI", "raftfs"])
async def test_transaction_writes_one_source_to_several_paths(place: Place, folder: str, source: str) -> None:
    async def write_twice(file: Any) -> None:
        async with place.fs.transaction() as tx:
            tx.write(f"{folder}/a", file, parents=True)
            tx.write(f"{folder}/b", file)

    await SOURCES[source](place, b"data", write_twice)
    assert [await place.fs.read(f"{folder}/{name}") for name in "ab"] == [b"data", b"data"]


@pytest.mark.parametrize("source", ["aiofiles", "anyio file", "FastAPI", "raftfs"])
async def test_seekable_file_keeps_its_position_in_a_transaction(place: Place, folder: str, source: str) -> None:
    async def write_rest(file: Any) -> None:
        await file.read(2)
        await in_transaction("write", place.fs, folder, file)
        assert await file.read() == b"ta"

    await SOURCES[source](place, b"data", write_rest)
    assert await place.fs.read(folder) == b"ta"


async def test_transaction_stores_all_parts_or_names_the_missing_await(fs: AsyncClient, folder: str) -> None:
    async def store(request: web.BaseRequest, *, awaits: bool) -> None:
        async with fs.transaction() as tx:
            async for part in await request.multipart():
                copying = tx.write(f"{folder}/{part.filename}", part, parents=True)
                if awaits:
                    await copying

    async def store_without_await(request: web.BaseRequest) -> None:
        with pytest.raises(ValueError, match=r"await tx\.write"):
            await store(request, awaits=False)

    await receive(form(DATA, b"second"), store_without_await)
    assert not await fs.exists(folder)
    await receive(form(DATA, b"second"), partial(store, awaits=True))
    assert [await fs.read(f"{folder}/{name}") for name in "01"] == [DATA, b"second"]


def test_transaction_copies_an_iterable_of_both_kinds_at_once(blocking: Client, folder: str) -> None:
    class LikeDjangosResponse(list[bytes]):
        def __aiter__(self) -> AsyncIterator[bytes]:
            raise AssertionError

    with blocking.transaction() as tx:
        tx.write(folder, LikeDjangosResponse([b"da", b"ta"]))
    assert blocking.read(folder) == b"data"


async def test_unusable_sources_are_explained(fs: AsyncClient, folder: str, tmp_path: Path) -> None:
    class Unsized:
        async def read(self) -> bytes:
            return b"data"

    class Undeclared:
        def read(self, size: int) -> Awaitable[bytes]:
            return Unsized().read()

    (tmp_path / "empty").touch()
    async with aiofiles.open(tmp_path / "empty") as text:
        for source, message in ((text, "with 'rb'"), (Unsized(), "takes no size"), (Undeclared(), "`async def`")):
            with pytest.raises(TypeError, match=message):
                await fs.write(folder, source)
    assert not await fs.exists(folder)


async def test_blocking_client_names_the_asynchronous_one(blocking: Client, place: Place, folder: str) -> None:
    def write_in_transaction(file: Any) -> None:
        with blocking.transaction() as tx:
            tx.write(folder, file)

    def write_in_function(file: Any) -> None:
        blocking.transact(lambda tx: tx.put(file, folder))

    async def expect_error(call: Callable[[Any], object], file: Any) -> None:
        with pytest.raises(TypeError, match=r"is asynchronous \(\w+\), .* use raftfs\.AsyncClient"):
            call(file)

    calls = [partial(blocking.write, folder), partial(blocking.append, folder), partial(blocking.put, remote=folder)]
    for call in (*calls, write_in_transaction, write_in_function):
        for source in ("aiofiles", "StreamReader", "aiohttp response", "raftfs"):
            await SOURCES[source](place, b"data", partial(expect_error, call))
    assert not blocking.exists(folder)
    blocking.write(folder, b"data")
    for name in sorted(TARGETS.keys() - {"anyio file"}):
        assert await TARGETS[name](place, partial(expect_error, partial(blocking.get, folder))) == b""


async def test_blocking_client_accepts_a_file_without_an_event_loop(
    blocking: Client, place: Place, folder: str
) -> None:
    await SOURCES["anyio file"](place, DATA, partial(asyncio.to_thread, blocking.write, folder))
    assert blocking.read(folder) == DATA
    assert await TARGETS["anyio file"](place, partial(asyncio.to_thread, blocking.get, folder)) == DATA
