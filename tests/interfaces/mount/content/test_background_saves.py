"""Changes reach the store while a program keeps its file open and never pauses."""

import mmap
import os
import random
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import pytest

from raftfs import LocalCluster
from tests.interfaces.mount.conftest import MountProcess, SharedDirectory, skip_unless_mountable
from tests.interfaces.mount.system_calls import copy_file_range
from tests.support.clusters import wait_until
from tests.support.http_requests import send
from tests.support.pruning import is_pruned
from tests.support.seeds import choose_seed

pytestmark = pytest.mark.cluster

_TIMEOUT_S = 25.0  # after 30 seconds, the kernel writes mapped pages back on its own
_MIB = 1024 * 1024


class SteadyChange(NamedTuple):
    """``repeat`` makes one more change. ``is_saved`` returns True once the store has the first one."""

    repeat: Callable[[], object]
    is_saved: Callable[[], bool]


def start_steady_changes(place: SharedDirectory, stack: ExitStack) -> dict[str, SteadyChange]:
    def create(name: str, flags: int = os.O_WRONLY, synced: bytes = b"") -> int:
        descriptor = os.open(place.here / name, flags | os.O_CREAT, 0o644)
        stack.callback(os.close, descriptor)
        if synced:
            os.write(descriptor, synced)
            os.fsync(descriptor)
        return descriptor

    def stored(name: str) -> bytes:
        path = f"{place.path}/{name}"
        return place.fs.read(path) if place.fs.exists(path) else b""

    def metadata(name: str) -> dict[str, str]:
        return place.fs.stat(f"{place.path}/{name}").metadata

    overwritten = create("overwritten", synced=b"old")
    truncated = create("truncated", synced=b"long")
    create("emptied", synced=b"old")
    emptied = os.open(place.here / "emptied", os.O_WRONLY | os.O_TRUNC)
    stack.callback(os.close, emptied)
    private = create("private", synced=b"old")
    os.fchmod(private, 0o600)
    os.setxattr(private, "user.state", b"recording")
    mapping = stack.enter_context(mmap.mmap(create("mapped", os.O_RDWR, synced=b"old"), 3))
    log = create("log")
    appended = create("appended", os.O_WRONLY | os.O_APPEND)

    def write_to_mapping() -> None:
        mapping[:] = b"new"

    def has_new_attributes() -> bool:
        return metadata("private")["mode"].endswith("600") and metadata("private").get("state") == "recording"

    return {
        "log": SteadyChange(lambda: os.write(log, b"line\n"), lambda: stored("log").startswith(b"line\n")),
        "append": SteadyChange(lambda: os.write(appended, b"line\n"), lambda: stored("appended").startswith(b"line\n")),
        "overwrite": SteadyChange(lambda: os.pwrite(overwritten, b"new", 0), lambda: stored("overwritten") == b"new"),
        "truncation": SteadyChange(lambda: os.ftruncate(truncated, 2), lambda: stored("truncated") == b"lo"),
        "O_TRUNC": SteadyChange(lambda: None, lambda: stored("emptied") == b""),
        "attributes": SteadyChange(lambda: os.write(private, b"more"), has_new_attributes),
        "mapping": SteadyChange(write_to_mapping, lambda: stored("mapped") == b"new"),
    }


def repeat_until_saved(changes: dict[str, SteadyChange]) -> list[str]:
    """Return the names of the changes that were still unsaved at the deadline."""
    unsaved = list(changes)
    deadline_s = time.monotonic() + _TIMEOUT_S
    while unsaved and time.monotonic() < deadline_s:
        for change in changes.values():
            change.repeat()
        time.sleep(0.3)
        unsaved = [name for name in unsaved if not changes[name].is_saved()]
    return unsaved


def test_steady_changes_of_every_kind_are_saved(place: SharedDirectory, late_place: SharedDirectory) -> None:
    """All kinds share one test, because each has to wait for several seconds."""
    with ExitStack() as stack:
        changes = start_steady_changes(place, stack)
        for name, change in start_steady_changes(late_place, stack).items():
            changes[f"{name} with writeback"] = change
        assert repeat_until_saved(changes) == []


def test_new_file_that_stays_open_is_saved_with_writeback(late_place: SharedDirectory) -> None:
    """It has its own test, because many other calls save all new files as a side effect."""
    path = f"{late_place.path}/log"
    with (late_place.here / "log").open("wb", buffering=0) as file:
        change = SteadyChange(lambda: file.write(b"line\n"), lambda: late_place.fs.exists(path))
        assert repeat_until_saved({"log": change}) == []
        assert late_place.fs.read(path).startswith(b"line\n")


@pytest.mark.deep
def test_growth_of_a_very_large_file_is_saved_with_appends(place: SharedDirectory) -> None:
    """Composing it every few seconds would take time in proportion to its length."""
    start = 16 * 1024 * _MIB
    generator = random.Random(choose_seed())
    pieces = [generator.randbytes(size) for size in (33 * _MIB, 5, _MIB)]
    with (place.here / "huge").open("wb", buffering=0) as file:
        file.truncate(start)
        os.fsync(file.fileno())
        file.seek(start)
        for piece in pieces:
            file.write(piece)
            os.fsync(file.fileno())
            entry = place.fs.stat(f"{place.path}/huge")
            assert entry.contents_revision < entry.revision  # unlike a composition, appends set the metadata separately
        os.pwrite(file.fileno(), b"overwritten", start - 11)
        file.write(b"end")
    with (place.there / "huge").open("rb") as file:
        file.seek(start - 12)
        assert file.read() == b"\0overwritten" + b"".join(pieces) + b"end"
    (place.here / "huge").unlink()


@pytest.mark.deep
def test_large_file_can_stay_open_for_longer_than_uploads_last(tmp_path: Path) -> None:
    skip_unless_mountable()
    data = random.Random(choose_seed()).randbytes(40 * _MIB)
    with LocalCluster(nodes=1, upload_expiry_s=10) as cluster, cluster.client() as fs:
        mounted = MountProcess(tmp_path / "mount", cluster.url)
        try:
            with (mounted.directory / "recording").open("wb", buffering=0) as file:
                file.write(data)
                for _ in range(50):
                    file.write(b"x")
                    time.sleep(0.5)
        finally:
            mounted.stop()
        assert fs.read("/recording") == data + b"x" * 50


def test_parts_that_were_uploaded_and_then_truncated_are_discarded(place: SharedDirectory) -> None:
    def count_uploads() -> int:
        return len(send(place.fs.options.endpoints[0], "GET", f"/v1/uploads?path={place.path}").json["uploads"])

    with (place.here / "file").open("wb", buffering=0) as file:
        while not count_uploads():
            file.write(os.urandom(4 * _MIB))
        file.truncate(0)
    wait_until("the deletion of the uploads", lambda: not count_uploads(), 60)


@pytest.mark.deep
def test_copied_range_is_saved_even_if_its_source_is_pruned_first(tmp_path: Path) -> None:
    skip_unless_mountable()
    data = os.urandom(5 * _MIB)
    with LocalCluster(nodes=1, collect_period_s=0.1) as cluster, cluster.client() as fs:
        fs.admin.cluster.set_settings({"history_age_s": 0})
        fs.write("/source", data)
        mounted = MountProcess(tmp_path / "mount", cluster.url)
        try:
            with (mounted.directory / "copy").open("wb", buffering=0) as target:
                with (mounted.directory / "source").open("rb") as source:
                    assert copy_file_range(source.fileno(), target.fileno(), len(data), 0, 0) == len(data)
                revision = fs.revision()
                fs.remove("/source")
                wait_until("pruning", lambda: is_pruned(fs, revision))
        finally:
            mounted.stop()
        assert fs.read("/copy") == data
