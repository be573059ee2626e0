"""A cluster with a client for each interface, and the files on which the jobs work."""

import asyncio
import http.client
import io
import itertools
import os
import secrets
import zipfile
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from functools import cached_property
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

import boto3
import django.conf
import fsspec
from botocore.config import Config

from bench import machine, mounts, processes, servers
from bench.run import verify
from bench.signing import BUCKET
from bench.survey.meter import Meter
from raftfs import AsyncClient, Client, LocalCluster, Transaction
from raftfs.django import Storage
from raftfs.testing.processes import raftfs_command

FILE_BYTES: Final = 2048
WEBDAV_URL: Final = "http://127.0.0.1:9500"
_TRANSACTION_FILES: Final = 100
_ASYNC_CALLS_AT_ONCE: Final = 32

type Contents = Mapping[str, bytes]
"""The files of a tree, by their relative paths."""


class Site:
    """``files`` is the size of a tree. ``fs`` is the library, ``spec`` is fsspec, and ``storage`` is Django's."""

    def __init__(self, stack: ExitStack, cluster: LocalCluster, directory: Path, files: int) -> None:
        self.files = files
        self.url = cluster.url
        self.commands_run = 0
        self._stack = stack
        self._cluster = cluster
        self._directory = directory
        self._numbers = itertools.count()
        assert cluster.token is not None, "it has access control"
        self._token = cluster.token.read_text().strip()
        self._variables = {**cluster.environment, "HOME": str(directory)}

        self.fs = stack.enter_context(cluster.client())
        self.fs.buckets.create(BUCKET)
        self.spec = fsspec.filesystem("raftfs", endpoints=self.url, token=self._token, skip_instance_cache=True)
        if not django.conf.settings.configured:
            django.conf.settings.configure(USE_TZ=True)
        self.storage = Storage(endpoints=self.url, token=self._token)
        stack.enter_context(self.storage.client)
        variables = cluster.s3_environment
        self.s3 = boto3.client(
            "s3",
            endpoint_url=variables["AWS_ENDPOINT_URL"],
            region_name=variables["AWS_REGION"],
            aws_access_key_id=variables["AWS_ACCESS_KEY_ID"],
            aws_secret_access_key=variables["AWS_SECRET_ACCESS_KEY"],
            config=Config(proxies={}),
        )
        self.meter = Meter(self._read_metrics, servers.pids_of(cluster))

    # Interfaces

    def command(self, *arguments: object) -> str:
        """Run ``raftfs``, and return its output."""
        self.commands_run += 1
        return processes.output([*raftfs_command(), *arguments], self._variables)

    def client_with(self, token: str) -> Client:
        return self._cluster.client(token=token)

    def concurrently[Item, T](
        self, call: Callable[[AsyncClient, Item], Awaitable[T]], items: Iterable[Item]
    ) -> list[T]:
        """Make a call of the asynchronous client for each item, and return the results in order."""

        async def call_all() -> list[T]:
            permits = asyncio.Semaphore(_ASYNC_CALLS_AT_ONCE)
            async with AsyncClient(self.url, token=self._token) as client:

                async def call_one(item: Item) -> T:
                    async with permits:
                        return await call(client, item)

                return await asyncio.gather(*map(call_one, items))

        return asyncio.run(call_all())

    def request_each(self, url: str, method: str, targets: Iterable[str], **headers: str) -> list[bytes]:
        """Send plain HTTP requests on one connection, and return the bodies of the responses."""
        bodies = []
        headers["Authorization"] = f"Bearer {self._token}"
        with closing(http.client.HTTPConnection(urlsplit(url).netloc)) as connection:
            for target in targets:
                connection.request(method, target, headers=headers)
                response = connection.getresponse()
                bodies.append(response.read())
                verify(response.status < 300, f"{method} {target} got status {response.status}")
        return bodies

    def start_webdav(self) -> None:
        command = [*raftfs_command(), "webdav", "run", "--listen", urlsplit(WEBDAV_URL).netloc]
        self.meter.server_pids += self._stack.enter_context(
            processes.running([command], self._directory, self._variables)
        )
        processes.wait_for(lambda: self.request_each(WEBDAV_URL, "OPTIONS", ["/"]), "the WebDAV gateway")

    @contextmanager
    def mounting(self) -> Iterator[None]:
        """A mount runs only while it is measured, because it follows the changes of all other clients."""
        others = set(machine.with_children(os.getpid()))
        self.mounted("").mkdir(exist_ok=True)
        with mounts.mounted(self.url, self.mounted(""), variables=self._variables):
            self.meter.client_pids += set(machine.with_children(os.getpid())) - others
            try:
                yield
            finally:
                self.meter.client_pids.clear()

    def mounted(self, path: str) -> Path:
        return self._directory / f"mount{path}"

    def _read_metrics(self) -> list[str]:
        urls = self._cluster.node_urls.values()
        return [body.decode() for url in urls for body in self.request_each(url, "GET", ["/metrics"])]

    # Files

    def new_path(self) -> str:
        return f"/{BUCKET}/{next(self._numbers)}"

    def new_local_path(self) -> Path:
        return self._directory / f"local{next(self._numbers)}"

    @cached_property
    def nested(self) -> Contents:
        """A tree with ten files in each directory."""
        names = (f"p{number // 100}/m{number // 10}/f{number:05}.txt" for number in range(self.files))
        return {name: random_text(FILE_BYTES) for name in names}

    @cached_property
    def flat(self) -> Contents:
        return {f"f{number:05}.txt": random_text(FILE_BYTES) for number in range(self.files)}

    @cached_property
    def stored_nested(self) -> str:
        return self.store(self.nested)

    @cached_property
    def stored_flat(self) -> str:
        return self.store(self.flat)

    @cached_property
    def large(self) -> bytes:
        """320 lines of 100 bytes for each file of a tree."""
        return b"".join(random_text(100) for _ in range(320 * self.files))

    @cached_property
    def stored_large(self) -> str:
        return self.fs.write(self.new_path(), self.large).path

    def store(self, contents: Contents, top: str | None = None) -> str:
        directory = top or self.new_path()
        in_transactions(
            self.fs, contents, lambda tx, name: tx.write(f"{directory}/{name}", contents[name], parents=True)
        )
        return directory

    def copy_of(self, path: str) -> str:
        """Return a new copy, which no client has cached."""
        return self.fs.copy(path, self.new_path()).path

    def save_locally(self, contents: Contents, mode: int = 0o644) -> Path:
        top = self.new_local_path()
        top.mkdir()
        for name, content in contents.items():
            path = top / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)
            path.chmod(mode)
            os.utime(path, (1.7e9, 1.7e9))  # a sync compares the contents of files that have just changed
        return top

    def read_stored(self, top: str) -> Contents:
        """Download a tree as the dashboard does."""
        (body,) = self.request_each(self.url, "GET", [f"/v1/archive{top}"])
        with zipfile.ZipFile(io.BytesIO(body)) as archive:
            members = [member for member in archive.infolist() if not member.is_dir()]
            return {member.filename.partition("/")[2]: archive.read(member) for member in members}


@contextmanager
def running_site(directory: Path, files: int) -> Iterator[Site]:
    with ExitStack() as stack:
        cluster = stack.enter_context(LocalCluster(nodes=3, dir=directory / "cluster", auth=True, s3=True))
        yield Site(stack, cluster, directory, files)


def random_text(size: int) -> bytes:
    return secrets.token_hex(size // 2)[1:].encode() + b"\n"


def read_local(top: Path) -> Contents:
    return {str(path.relative_to(top)): path.read_bytes() for path in top.rglob("*.txt")}


def in_transactions[T](client: Client, items: Iterable[T], add: Callable[[Transaction, T], Any]) -> None:
    for batch in itertools.batched(items, _TRANSACTION_FILES, strict=False):
        with client.transaction() as transaction:
            for item in batch:
                add(transaction, item)
