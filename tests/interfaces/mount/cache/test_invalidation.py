"""Programs see current data even if the mount's watch disconnects, or its changes have been pruned."""

import asyncio
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftfs import Client
from raftfs.interfaces.mount.store_client import MountClient
from raftfs.limits import WATCH_HEARTBEAT_S
from raftfs.models import WatchEvent
from tests.interfaces.mount.cache.watch_proxy import MOUNT_SCRIPT, WatchProxy
from tests.interfaces.mount.conftest import SharedDirectory, wait_until_mounted
from tests.support.clusters import wait_until

pytestmark = pytest.mark.cluster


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
