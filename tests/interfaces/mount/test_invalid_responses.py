"""If a proxy replaces or withholds responses, the mount does not guess what the store has."""

import asyncio
import fcntl
import json
import os
import random
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from raftfs import Client
from tests.interfaces.mount.cache.watch_proxy import MOUNT_SCRIPT, WatchProxy
from tests.interfaces.mount.conftest import MountProcess, SharedDirectory, wait_until_mounted
from tests.support.seeds import choose_seed

pytestmark = pytest.mark.cluster

_NOT_FOUND = b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
_LOGIN_PAGE = b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\nConnection: close\r\n\r\n<html>"
_MIB = 1024 * 1024


class GarblingProxy(WatchProxy):
    """Forwards all requests, but replaces the responses to those that start with ``garbled``."""

    garbled: tuple[bytes, ...] = ()
    replacement = _LOGIN_PAGE

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        server_reader, server = await asyncio.open_connection("127.0.0.1", self._port)
        is_garbled = False

        async def forward_requests() -> None:
            nonlocal is_garbled
            while data := await reader.read(1 << 16):
                if b"\r\nConnection: Upgrade\r\n" in data:  # a multiplexed connection would hide the requests
                    writer.write(_NOT_FOUND)
                    break
                is_garbled |= data.startswith(self.garbled)
                server.write(data)
                await server.drain()
            server.close()

        async def forward_responses() -> None:
            while data := await server_reader.read(1 << 16):
                if is_garbled:
                    writer.write(self.replacement)
                    break
                writer.write(data)
            writer.close()

        with suppress(OSError, asyncio.CancelledError):
            await asyncio.gather(forward_requests(), forward_responses())
        writer.close()
        server.close()


def mount_through(proxy: WatchProxy, directory: Path) -> Iterator[Path]:
    with subprocess.Popen([sys.executable, "-c", MOUNT_SCRIPT, proxy.url, str(directory)]) as process:
        wait_until_mounted(directory, process)
        yield directory
        subprocess.run(["umount", "--lazy", directory], check=True)  # the process then exits


@pytest.fixture(scope="module")
def proxy(store: Client) -> Iterator[GarblingProxy]:
    with GarblingProxy(store.options.endpoints[0]) as proxy:
        yield proxy


@pytest.fixture(scope="module")
def proxied_mount(proxy: GarblingProxy, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    yield from mount_through(proxy, tmp_path_factory.mktemp("proxied"))


@pytest.fixture
def proxied(place: SharedDirectory, proxy: GarblingProxy, proxied_mount: Path) -> Iterator[Path]:
    yield proxied_mount / place.path[1:]
    proxy.garbled = ()


def test_append_with_an_invalid_response_is_applied_once(
    place: SharedDirectory, proxy: GarblingProxy, proxied: Path
) -> None:
    with (proxied / "log").open("ab", buffering=0) as file:
        proxy.garbled = (b"POST /v1/transactions",)
        file.write(b"line\n")
        with pytest.raises(OSError, match="Input/output error"):
            os.fsync(file.fileno())
        proxy.garbled = ()
    assert place.fs.read(f"{place.path}/log") == b"line\n"


@pytest.mark.parametrize(("status", "code"), [(503, "overloaded"), (401, "unauthorized")])
def test_append_is_applied_once_if_its_resend_is_turned_away(
    place: SharedDirectory, tmp_path: Path, status: int, code: str
) -> None:
    problem = json.dumps(
        {"type": "about:blank", "code": code, "status": status, "title": code, "detail": code, "outcome": "not_applied"}
    )
    head = f"HTTP/1.1 {status} No\r\nContent-Type: application/problem+json\r\nContent-Length: {len(problem)}\r\n"
    with GarblingProxy(place.fs.options.endpoints[0]) as proxy:
        mounted = MountProcess(tmp_path / "soft", f"{proxy.url}:{place.path}", "--no-direct", "-o", "soft,timeo=30")
        try:
            with (mounted.directory / "log").open("ab", buffering=0) as file:
                proxy.garbled = (b"POST /v1/transactions",)
                file.write(b"line\n")
                for response in (_LOGIN_PAGE, f"{head}Connection: close\r\n\r\n{problem}".encode()):
                    proxy.replacement = response
                    with pytest.raises(OSError, match="Errno"):
                        os.fsync(file.fileno())
                proxy.garbled = ()
        finally:
            mounted.stop()
    assert place.fs.read(f"{place.path}/log") == b"line\n"


def test_directory_counts_as_locked_if_its_lock_cannot_be_requested(
    place: SharedDirectory, proxy: GarblingProxy, proxied: Path
) -> None:
    holder = os.open(place.here, os.O_RDONLY)
    fcntl.flock(holder, fcntl.LOCK_EX)
    proxy.garbled = (b"POST /v1/locks", b"POST /v1/delegations")
    contender = os.open(proxied, os.O_RDONLY)
    try:
        with pytest.raises(BlockingIOError):
            fcntl.flock(contender, fcntl.LOCK_EX | fcntl.LOCK_NB)
    finally:
        proxy.garbled = ()
        os.close(contender)
        os.close(holder)


def test_writes_after_a_save_with_an_unknown_outcome_are_kept(
    place: SharedDirectory, proxy: GarblingProxy, proxied: Path
) -> None:
    """The first save has consumed its uploads. The second must tell them from the data that was written since."""
    generator = random.Random(choose_seed())
    first = generator.randbytes(9 * _MIB)  # too long to be sent in one request
    second = generator.randbytes(5 * _MIB)
    with (proxied / "recording").open("wb", buffering=0) as file:
        file.write(first)
        proxy.garbled = (b"POST /v1/transactions", b"POST /v1/compose")
        with pytest.raises(OSError, match="Input/output error"):
            os.fsync(file.fileno())
        proxy.garbled = ()
        file.write(second)
    assert place.fs.read(f"{place.path}/recording") == first + second


@pytest.fixture
def blocking_proxy(store: Client) -> Iterator[WatchProxy]:
    with WatchProxy(store.options.endpoints[0]) as proxy:
        yield proxy


@pytest.fixture
def unwatched_mount(blocking_proxy: WatchProxy, tmp_path: Path) -> Iterator[Path]:
    yield from mount_through(blocking_proxy, tmp_path)


@pytest.mark.deep
@pytest.mark.timeout(400)  # the mount waits two minutes for its watch
def test_moved_file_does_not_count_as_deleted_while_the_watch_is_down(
    place: SharedDirectory, blocking_proxy: WatchProxy, unwatched_mount: Path
) -> None:
    with (unwatched_mount / place.path[1:] / "log").open("wb", buffering=0) as file:
        file.write(b"line\n")
        blocking_proxy.disconnect_watches((503, "unavailable"))
        (place.here / "log").rename(place.here / "moved")
        with pytest.raises(OSError, match="Input/output error"):
            os.fsync(file.fileno())
        blocking_proxy.disconnect_watches()
    assert place.fs.read(f"{place.path}/moved") == b"line\n"
