"""Programs see current data even if the mount's watch disconnects, or its changes have been pruned."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path

import pytest

from raftfs import Client
from raftfs.interfaces.mount.store_client import MountClient
from raftfs.limits import WATCH_HEARTBEAT_S
from raftfs.models import WatchEvent
from tests.mount.conftest import SharedDirectory, wait_until_mounted
from tests.support.clusters import wait_until

pytestmark = pytest.mark.cluster

MOUNT_SCRIPT = """
import asyncio, sys
from raftfs.interfaces.mount import Mount

async def main():
    async with Mount(sys.argv[2], endpoints=[sys.argv[1]], direct=False) as mount:
        await mount.wait()

asyncio.run(main())
"""


class WatchProxy:
    """A TCP proxy in front of a server that can disconnect or reject watches, and hold back traffic."""

    def __init__(self, server: str) -> None:
        self._port = int(server.rpartition(":")[2])
        self._watching: set[asyncio.StreamWriter] = set()
        self.rejection: tuple[int, str] | None = None
        self.sent = bytearray()  # all requests
        self._holds: Callable[[bytes, bool], bool] | None = None  # whether data waits, given whether it is of a watch
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever)

    def __enter__(self) -> WatchProxy:
        self._thread.start()
        self._server = self._run_in_loop(asyncio.start_server(self._serve, "127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        return self

    def __exit__(self, *_: object) -> None:
        self._run_in_loop(self._shut_down())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def _run_in_loop(self, coroutine):  # type: ignore[no-untyped-def]
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result()

    async def _shut_down(self) -> None:
        self._server.close()
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await asyncio.sleep(0)  # closed transports finish in the next loop iteration

    def disconnect_watches(self, rejection: tuple[int, str] | None = None) -> None:
        """Disconnect all watches. With ``rejection``, respond to new ones with that status and error code."""
        self.rejection = rejection
        self._loop.call_soon_threadsafe(lambda: [writer.close() for writer in self._watching])

    def holding_watches(self) -> AbstractContextManager[None]:
        return self._holding(lambda data, is_watch: is_watch)

    def holding_requests(self, containing: bytes) -> AbstractContextManager[None]:
        return self._holding(lambda data, is_watch: not is_watch and containing in data)

    def holding_everything(self) -> AbstractContextManager[None]:
        return self._holding(lambda data, is_watch: True)

    @contextmanager
    def _holding(self, holds: Callable[[bytes, bool], bool]) -> Iterator[None]:
        self._holds = holds
        try:
            yield
        finally:
            self._holds = None

    async def _wait_while_held(self, data: bytes, client: asyncio.StreamWriter) -> None:
        while (holds := self._holds) is not None and holds(data, client in self._watching):  # noqa: ASYNC110
            await asyncio.sleep(0.01)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        there_reader, there_writer = await asyncio.open_connection("127.0.0.1", self._port)
        with suppress(OSError, asyncio.CancelledError):
            requests = self._forward_requests(reader, there_writer, writer)
            await asyncio.gather(requests, self._forward_responses(there_reader, writer))
        self._watching.discard(writer)
        for one in (writer, there_writer):
            one.close()

    async def _forward_requests(
        self, reader: asyncio.StreamReader, server: asyncio.StreamWriter, client: asyncio.StreamWriter
    ) -> None:
        while data := await reader.read(1 << 16):
            if data.startswith(b"GET /v1/watch"):
                if self.rejection is not None:
                    status, code = self.rejection
                    body = json.dumps({"type": "about:blank", "title": code, "status": status, "code": code}).encode()
                    head = (
                        f"HTTP/1.1 {status} No\r\nContent-Type: application/problem+json\r\nContent-Length: {len(body)}"
                    )
                    client.write(f"{head}\r\n\r\n".encode() + body)
                    continue
                self._watching.add(client)
            self.sent += data
            await self._wait_while_held(data, client)
            server.write(data)
        server.close()

    async def _forward_responses(self, reader: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        while data := await reader.read(1 << 16):
            await self._wait_while_held(data, client)
            client.write(data)
        client.close()


@pytest.fixture
def door(store: Client) -> Iterator[WatchProxy]:
    with WatchProxy(store.options.endpoints[0]) as door:
        yield door


@pytest.fixture
def behind(door: WatchProxy, tmp_path: Path) -> Iterator[Path]:
    """A mount that connects through the proxy."""
    (tmp_path / "mount").mkdir()
    with subprocess.Popen([sys.executable, "-c", MOUNT_SCRIPT, door.url, str(tmp_path / "mount")]) as process:
        wait_until_mounted(tmp_path / "mount", process)
        yield tmp_path / "mount"
        subprocess.run(["umount", "--lazy", tmp_path / "mount"], check=True)  # the process then exits


@pytest.mark.sample(1)
@pytest.mark.parametrize("refusal", [None, (410, "pruned"), (503, "unavailable")])
def test_mount_stays_current_when_its_watch_is_disconnected(
    place: SharedDirectory, door: WatchProxy, behind: Path, refusal: tuple[int, str] | None
) -> None:
    seen = behind / place.path[1:]
    (place.here / "folder").mkdir()
    for number in range(3):
        (place.here / f"{number}").write_text("old")
        (place.here / "folder" / "file").write_text(f"{number}")
        assert (seen / f"{number}").read_text() == "old"
        assert (seen / "folder" / "file").read_text() == f"{number}"
        assert not (seen / "new").exists()
        door.disconnect_watches(refusal)
        (place.here / f"{number}").write_text("new")
        (place.here / "folder").rename(place.here / "moved")
        (place.here / "new").touch()
        assert (seen / f"{number}").read_text() == "new"
        assert (seen / "new").exists()
        wait_until("the old name to expire", lambda: not (seen / "folder").exists())
        assert (seen / "moved" / "file").read_text() == f"{number}"
        (place.here / "moved").rename(place.here / "folder")
        (place.here / "new").unlink()
        wait_until("the old names to expire", lambda: not ((seen / "new").exists() or (seen / "moved").exists()))
        door.disconnect_watches()


def test_subtree_watch_reports_progress_for_changes_elsewhere(store: Client) -> None:
    """Otherwise the mount would have to refetch each of its files while other clients write elsewhere."""
    store.mkdir("/part", exist_ok=True)
    reached = store.write("/elsewhere", b"x").revision

    async def wait_for_progress() -> tuple[int, list[WatchEvent]]:
        async with MountClient(store.options.endpoints) as mount, asyncio.timeout(WATCH_HEARTBEAT_S / 2):
            async for revision, events in mount.watch_with_progress("/part", reached - 1):
                if revision >= reached:
                    return revision, events
        raise AssertionError("the stream ended")

    assert asyncio.run(wait_for_progress()) == (reached, [])
