"""The workloads of the comparison. Each verifies what it reads, and afterwards reads back a sample of what it wrote."""

import asyncio
import base64
import hashlib
import http.client
import itertools
import random
import re
import ssl
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, closing
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Final
from urllib.parse import quote, urlsplit

from bench.http_client import HttpClient
from bench.objects import ObjectFactory, StoredObject
from bench.run import VerificationError, verify
from bench.signing import BUCKET, Signer
from raftfs import AsyncClient
from raftfs.errors import Forbidden

_MIB: Final = 1024 * 1024
_SMALL_BYTES: Final = 4096
_LARGE_BYTES: Final = 16 * _MIB
_SLOW_DOWNLOAD_BYTES: Final = 64 * _MIB  # much more than the socket buffers between the node and the client hold
_SLOW_BYTES_PER_S: Final = _MIB // 2
_SLOW_S: Final = 13.0  # a stopping node gives its responses 10 s
_SILENCE_S_MAX: Final = 45.0
_PART_BYTES: Final = 5 * _MIB  # the minimum of S3, except for the last part
_STOCK_FILES: Final = 8000
_STOCK_FILE_BYTES: Final = 800
_FILL_FILES: Final = 500  # in one transaction
_TEMPLATE_FILES: Final = 1000
_CHECKED_OBJECTS: Final = 8
_ACCESS_KEY: Final = "benchmark"
_UNSIGNED: Final = "UNSIGNED-PAYLOAD"


@dataclass(frozen=True)
class Addresses:
    """``directory`` contains the CA's certificate and the root token."""

    nodes: list[str]
    gateway: str
    frontend: str
    directory: str


class RequestFailed(Exception):
    """``kind`` has no keys or numbers that vary, so that the errors of both sides can be compared."""

    def __init__(self, kind: str) -> None:
        super().__init__(kind)
        self.kind = kind


class Session:
    """The clients and data that all workloads of one cluster share. Only the library retries requests."""

    root: AsyncClient
    library: AsyncClient
    neighbor: AsyncClient
    """A second tenant, who may write only ``/neighbor``."""
    signer: Signer
    bearer: dict[str, str]

    def __init__(self, addresses: Addresses) -> None:
        self.addresses = addresses
        self.ca = Path(addresses.directory, "ca.crt")
        self.objects = ObjectFactory(_SLOW_DOWNLOAD_BYTES)
        self.random = random.Random(0)  # both sides get the same keys
        self.stock: list[StoredObject] = []
        """Small files with scattered keys. A workload takes out those that it changes."""
        self._fixtures: dict[str, list[StoredObject]] = {}
        self._directories = itertools.count()
        self._gateway = HttpClient(addresses.gateway, self.ca)
        self._frontend = HttpClient(addresses.frontend, self.ca)

    @classmethod
    async def open(cls, addresses: Addresses, stack: AsyncExitStack) -> Session:
        session = cls(addresses)
        connect = partial(AsyncClient, addresses.nodes, ca=session.ca)
        session.root = await stack.enter_async_context(connect(token=f"@{addresses.directory}/token"))
        await session.root.buckets.create(BUCKET)
        await session.root.mkdir("/neighbor")
        create_token = session.root.admin.tokens.create
        secret = await create_token(_ACCESS_KEY, [f"writer:/{BUCKET}"], s3=True)
        session.signer = Signer(urlsplit(addresses.gateway).netloc, _ACCESS_KEY, secret)
        token = await create_token("library", [f"writer:/{BUCKET}"])
        session.bearer = {"Authorization": f"Bearer {token}"}
        session.library = await stack.enter_async_context(connect(token=token))
        neighbor_token = await create_token("neighbor", ["writer:/neighbor"])
        session.neighbor = await stack.enter_async_context(connect(token=neighbor_token))
        return session

    def new_directory(self) -> str:
        return f"turn{next(self._directories)}"

    def disconnect(self) -> None:
        """Close idle connections, which a server might time out between two turns."""
        self._gateway.disconnect()
        self._frontend.disconnect()

    async def warm_up(self) -> None:
        """Let the library, the gateway and the frontend find the leader."""
        self.disconnect()
        stored = self.objects.new("warm", _SMALL_BYTES)
        await self.write([stored])
        await self.get(stored)
        await self.get_through_frontend(stored)

    async def s3(
        self, method: str, target: str, body: bytes = b"", headers: dict[str, str] | None = None
    ) -> bytes | bytearray:
        """``target`` follows the name of the bucket."""
        target = f"/{BUCKET}{target}"
        signed = self.signer.headers(method, target, _UNSIGNED) | (headers or {})
        response = await self._gateway.request(method, target, signed, body)
        # A POST can report an error in the body of a response with status 200.
        if response.status != 200 or (method == "POST" and b"<Error>" in response.body):
            raise RequestFailed(f"S3 {response.status} {_element('Code', response.body)}")
        return response.body

    async def put(self, stored: StoredObject) -> None:
        await self.s3("PUT", f"/{stored.key}", self.objects.payload(stored).data)

    async def get(self, stored: StoredObject) -> None:
        self.objects.verify(stored, await self.s3("GET", f"/{stored.key}"))

    async def get_through_frontend(self, stored: StoredObject) -> None:
        response = await self._frontend.request("GET", f"/v1/files{_path(stored)}", self.bearer)
        if response.status != 200:
            raise RequestFailed(f"frontend {response.status}")
        self.objects.verify(stored, response.body)

    async def read(self, stored: StoredObject) -> None:
        self.objects.verify(stored, await self.library.read(_path(stored)))

    async def write(self, files: Sequence[StoredObject]) -> None:
        async with self.library.transaction() as transaction:
            for stored in files:
                transaction.write(_path(stored), self.objects.payload(stored).data, parents=True)

    async def fixture(self, directory: str, count: int, size: int) -> list[StoredObject]:
        """Return files that no workload changes. The first call creates them."""
        if directory not in self._fixtures:
            files = [self.objects.new(directory, size) for _ in range(count)]
            if size > _SMALL_BYTES:
                for stored in files:
                    await self.put(stored)
            else:
                await self._write_many(files)
            self._fixtures[directory] = files
        return self._fixtures[directory]

    async def fill_stock(self) -> None:
        files = []
        for _ in range(_STOCK_FILES - len(self.stock)):
            key = f"stock/{self.random.randrange(50)}/{self.random.randbytes(30).hex()}"
            files.append(replace(self.objects.new("", _STOCK_FILE_BYTES), key=key))
        await self._write_many(files)
        self.stock += files
        self.random.shuffle(self.stock)

    async def _write_many(self, files: list[StoredObject]) -> None:
        for start in range(0, len(files), _FILL_FILES):
            await self.write(files[start : start + _FILL_FILES])


class Workload:
    """One turn of a workload. ``request`` is measured, and gets consecutive numbers below ``requests_max``."""

    requests_max: int | None = None

    def __init__(self, session: Session, *, clients: int) -> None:
        self.session = session
        self.clients = clients
        self.directory = session.new_directory()
        self.written: list[StoredObject] = []

    async def prepare(self) -> None:
        """Create what the requests need."""

    async def request(self, number: int) -> None:
        raise NotImplementedError

    async def check(self) -> None:
        for stored in _sample(self.written):
            await self.session.read(stored)


class Puts(Workload):
    def __init__(self, session: Session, *, clients: int, size: int) -> None:
        super().__init__(session, clients=clients)
        self._size = size

    async def request(self, number: int) -> None:
        stored = self.session.objects.new(self.directory, self._size)
        await self.session.put(stored)
        self.written.append(stored)


class SmallGets(Workload):
    async def prepare(self) -> None:
        self._files = self.session.stock or await self.session.fixture("small", 200, _SMALL_BYTES)

    async def request(self, number: int) -> None:
        await self.session.get(self.session.random.choice(self._files))


class LargeGets(Workload):
    """``once``: read no file twice, because it would then be cached."""

    def __init__(
        self, session: Session, *, get: Callable[[Session, StoredObject], Awaitable[None]], once: bool = False
    ) -> None:
        super().__init__(session, clients=1)
        self._get = get
        self._once = once

    async def prepare(self) -> None:
        self._files = await self.session.fixture("large", 3, _LARGE_BYTES)
        if self._once:
            self.requests_max = len(self._files)

    async def request(self, number: int) -> None:
        await self._get(self.session, self._files[number % len(self._files)])


class Transactions(Workload):
    def __init__(self, session: Session, *, clients: int, writes: int) -> None:
        super().__init__(session, clients=clients)
        self._writes = writes

    async def request(self, number: int) -> None:
        files = [self.session.objects.new(self.directory, 100) for _ in range(self._writes)]
        await self.session.write(files)
        self.written += files


class BulkDeletes(Workload):
    """DeleteObjects requests for new files, which are server-side copies because those are quick to create."""

    def __init__(self, session: Session, *, clients: int, keys: int, requests: int) -> None:
        super().__init__(session, clients=clients)
        self.requests_max = requests
        self._keys = keys
        self._needed = keys * requests
        self._files: list[StoredObject] = []
        self._deleted: list[StoredObject] = []
        self._sent = 0

    async def prepare(self) -> None:
        template = await self.session.fixture("template", _TEMPLATE_FILES, 100)
        while len(self._files) <= self._needed:
            copy = f"{self.directory}/{len(self._files)}"
            await self.session.library.copy(f"/{BUCKET}/template", f"/{BUCKET}/{copy}", parents=True)
            self._files += [replace(stored, key=stored.key.replace("template", copy)) for stored in template]

    async def request(self, number: int) -> None:
        files = self._files[self._sent : self._sent + self._keys]
        self._sent += self._keys
        keys = "".join(f"<Object><Key>{stored.key}</Key></Object>" for stored in files)
        body = f"<Delete><Quiet>true</Quiet>{keys}</Delete>".encode()
        checksum = base64.b64encode(hashlib.md5(body, usedforsecurity=False).digest()).decode()
        await self.session.s3("POST", "?delete=", body, {"Content-MD5": checksum})
        self._deleted += files

    async def check(self) -> None:
        for stored in _sample(self._deleted):
            verify(not await self.session.library.exists(_path(stored)), f"{stored.key} was not deleted")
        for stored in _sample(self._files[self._sent :]):
            await self.session.read(stored)


class ScatteredDeletes(BulkDeletes):
    """Deletes files of the stock, whose rows are on many different pages."""

    async def prepare(self) -> None:
        await self.session.fill_stock()
        self._files = self.session.stock

    async def check(self) -> None:
        await super().check()
        del self.session.stock[: self._sent]


class DirectoryRenames(Workload):
    async def prepare(self) -> None:
        self._file = self.session.objects.new(f"{self.directory}/0", 100)
        self._renames = 0
        await self.session.write([self._file])

    async def request(self, number: int) -> None:
        parent = f"/{BUCKET}/{self.directory}"
        await self.session.library.rename(f"{parent}/{self._renames}", f"{parent}/{self._renames + 1}")
        self._renames += 1

    async def check(self) -> None:
        # A rename that failed may have been applied, so the last name is not certain.
        page = await self.session.library.list_page(f"/{BUCKET}/{self.directory}")
        names = [entry.path.rpartition("/")[2] for entry in page.entries]
        verify(names in ([str(self._renames)], [str(self._renames + 1)]), f"{self._renames} renames left {names}")
        await self.session.read(replace(self._file, key=self._file.key.replace("/0/", f"/{names[0]}/")))


class MultipartUploads(Workload):
    """One request is a whole upload."""

    def __init__(self, session: Session, *, size: int) -> None:
        super().__init__(session, clients=1)
        self._size = size

    async def request(self, number: int) -> None:
        stored = self.session.objects.new(self.directory, self._size)
        data = self.session.objects.payload(stored).data
        created = await self.session.s3("POST", f"/{stored.key}?uploads=")
        upload = f"uploadId={quote(_element('UploadId', created), safe='')}"
        for part, start in enumerate(range(0, len(data), _PART_BYTES), start=1):
            await self.session.s3("PUT", f"/{stored.key}?partNumber={part}&{upload}", data[start : start + _PART_BYTES])
        listing = await self.session.s3("GET", f"/{stored.key}?{upload}")
        tags = re.findall(r"<ETag>.*?</ETag>", listing.decode())
        parts = "".join(f"<Part><PartNumber>{part}</PartNumber>{tag}</Part>" for part, tag in enumerate(tags, start=1))
        body = f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>".encode()
        await self.session.s3("POST", f"/{stored.key}?{upload}", body)
        self.written.append(stored)


class SlowDownloads(Workload):
    """One download through the frontend and one through the gateway. Both outlast the shutdown of a node."""

    requests_max = 2

    async def prepare(self) -> None:
        [self._file] = await self.session.fixture("huge", 1, _SLOW_DOWNLOAD_BYTES)

    async def request(self, number: int) -> None:
        addresses = self.session.addresses
        path = _path(self._file)
        if number == 0:
            await asyncio.to_thread(
                self._download, "frontend", addresses.frontend, f"/v1/files{path}", self.session.bearer
            )
        else:
            headers = self.session.signer.headers("GET", path)
            await asyncio.to_thread(self._download, "gateway", addresses.gateway, path, headers)

    def _download(self, interface: str, url: str, target: str, headers: dict[str, str]) -> None:
        context = ssl.create_default_context(cafile=self.session.ca)
        connection = http.client.HTTPSConnection(urlsplit(url).netloc, timeout=_SILENCE_S_MAX, context=context)
        slow_until_s = time.monotonic() + _SLOW_S
        received = 0
        try:
            with closing(connection):
                connection.request("GET", target, headers=headers)
                response = connection.getresponse()
                if response.status != 200:
                    raise RequestFailed(f"{interface} {response.status}")
                while piece := response.read(_SLOW_BYTES_PER_S // 4):
                    self.session.objects.verify(self._file, piece, range(received, received + len(piece)))
                    received += len(piece)
                    if time.monotonic() < slow_until_s:
                        time.sleep(len(piece) / _SLOW_BYTES_PER_S)
        except TimeoutError:
            raise RequestFailed(f"{interface} download hangs") from None
        except OSError, http.client.HTTPException:
            raise RequestFailed(f"{interface} download is cut off") from None
        if received != self._file.size:
            raise RequestFailed(f"{interface} download is cut off")


class Overwrites(Workload):
    """Rewrites scattered files of the stock with the same content. A member with a cold hard disk falls behind."""

    async def request(self, number: int) -> None:
        stored = self.session.random.choice(self.session.stock)
        await self.session.library.write(_path(stored), self.session.objects.payload(stored).data)
        await asyncio.sleep(0.02)


class NeighborWrites(Workload):
    """Transactions at a rate that every release sustains. Without pauses, the side that commits them faster would
    carry more load, and look worse for it."""

    _INTERVAL_S: Final = 0.25

    async def request(self, number: int) -> None:
        next_s = time.perf_counter() + self._INTERVAL_S
        async with self.session.neighbor.transaction() as transaction:
            for key in range(20):
                transaction.write(f"/neighbor/{self.directory}/{number}-{key}", b"data", parents=True)
        await asyncio.sleep(next_s - time.perf_counter())


class NeighborDenials(Workload):
    """Transactions that are denied only after a large tree was examined, because they end by moving a quota."""

    async def prepare(self) -> None:
        root = self.session.root
        if await root.exists("/neighbor/tree"):
            return
        await self.session.fixture("template", _TEMPLATE_FILES, 100)
        for number in range(32):
            await root.copy(f"/{BUCKET}/template", f"/neighbor/tree/{number}", parents=True)
        await root.mkdir("/neighbor/limited")
        await root.admin.quotas.set("/neighbor/limited", bytes_max=_MIB)

    async def request(self, number: int) -> None:
        try:
            async with self.session.neighbor.transaction() as transaction:
                transaction.rename("/neighbor/tree", "/neighbor/renamed")
                for key in range(128):
                    transaction.write(f"/neighbor/{key}", b"data")
                transaction.rename("/neighbor/limited", "/neighbor/unlimited")
        except Forbidden:
            return
        raise VerificationError("a writer was allowed to move a quota")


BY_NAME: Final[dict[str, Callable[[Session], Workload]]] = {
    "small puts": partial(Puts, clients=16, size=_SMALL_BYTES),
    "small gets": partial(SmallGets, clients=16),
    "large puts": partial(Puts, clients=1, size=_LARGE_BYTES),
    "large gets": partial(LargeGets, get=Session.read),
    "uncached large gets": partial(LargeGets, get=Session.read, once=True),
    "frontend downloads": partial(LargeGets, get=Session.get_through_frontend),
    "gateway downloads": partial(LargeGets, get=Session.get),
    "slow frontend and gateway downloads": partial(SlowDownloads, clients=2),
    "transactions": partial(Transactions, clients=1, writes=10),
    "concurrent transactions": partial(Transactions, clients=16, writes=70),
    "concurrent bulk deletes": partial(BulkDeletes, clients=16, keys=50, requests=96),
    "scattered bulk deletes": partial(ScatteredDeletes, clients=1, keys=1000, requests=1),
    "directory renames": partial(DirectoryRenames, clients=1),
    "small multipart uploads": partial(MultipartUploads, size=_SMALL_BYTES),
    "large multipart uploads": partial(MultipartUploads, size=2 * _PART_BYTES),
    "overwrites": partial(Overwrites, clients=3),
    "neighbor's writes": partial(NeighborWrites, clients=2),
    "neighbor's denied transactions": partial(NeighborDenials, clients=8),
}


def _path(stored: StoredObject) -> str:
    return f"/{BUCKET}/{stored.key}"


def _sample[T](items: list[T]) -> list[T]:
    return random.sample(items, min(len(items), _CHECKED_OBJECTS))


def _element(name: str, document: bytes | bytearray) -> str:
    found = re.search(f"<{name}>(.*?)</{name}>", document.decode(errors="replace"))
    return found[1] if found else ""
