"""``raftfs mount status`` and ``raftfs mount save``, on the copies that real mounts leave after a quota's rejection."""

import fcntl
import json
import os
import random
import secrets
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, BinaryIO

import pytest

from raftfs import Client, LocalCluster
from raftfs.common.disk.file_attributes import read_attributes
from raftfs.interfaces.mount.content.unsaved_files import UnsavedFileRecord, list_unsaved
from raftfs.testing.processes import raftfs_command
from tests.interfaces.mount.conftest import MountProcess
from tests.interfaces.mount.outages import pause_nodes
from tests.interfaces.mount.system_calls import copy_file_range
from tests.support.clusters import wait_until

pytestmark = pytest.mark.cluster

MIB = 1 << 20
SMALL = b"stored line\n" * 100
LINE = b"one more line\n"
APPEND_TWICE = """
import os, sys
file = open(sys.argv[1], "ab", buffering=0)
file.write(b"1")
os.fsync(file.fileno())
input(".")
file.write(b"2")
input(".")
"""


class Machine:
    """A mount of a new directory, with its own directory of unsaved files."""

    def __init__(self, fs: Client, directory: Path, *options: str) -> None:
        self.fs = fs
        self.top = f"/unsaved-{secrets.token_hex(4)}"
        self.path = f"{self.top}/file"
        self.copies = directory / "state/raftfs/unsaved"
        self._prefix = ["env", f"XDG_STATE_HOME={directory / 'state'}"]
        fs.mkdir(self.top)
        source = f"{fs.options.endpoints[0]}:{self.top}"
        self.mount = MountProcess(directory / "mount", source, *options, inside=self._prefix)

    def records(self) -> list[UnsavedFileRecord]:
        return list(list_unsaved(self.copies))

    def set_quota(self, bytes_max: int) -> None:
        self.fs.admin.quotas.set(self.top, bytes_max=bytes_max)

    def reject(self, mode: str, change: Callable[[BinaryIO], object]) -> UnsavedFileRecord:
        count = len(self.records())
        self.set_quota(1)
        with pytest.raises(OSError, match="quota"), (self.mount.directory / "file").open(mode) as file:
            change(file)
        wait_until("a local copy", lambda: len(self.records()) > count)
        self.set_quota(1024 * MIB)
        return self.records()[-1]

    def run(self, *words: str, url: str | None = None) -> dict[str, Any]:
        command = [*raftfs_command(), "--json", "-e", url or self.fs.options.endpoints[0], "mount"]
        done = subprocess.run([*self._prefix, *command, *words], capture_output=True, text=True)
        assert done.stdout, done.stderr
        result = json.loads(done.stdout)
        assert done.returncode == bool(result["unsaved"])
        return result

    def problem(self, url: str | None = None) -> str:
        (unsaved,) = self.run("save", url=url)["unsaved"]
        return unsaved["problem"]

    def save_twice(self, *options: str) -> str:
        """The second run finds what a kill before the deletion of the copy would leave."""
        (record,) = self.records()
        spare = shutil.copytree(record.copy, self.copies.parent / "spare")
        first = self.run("save", *options)
        assert not first["unsaved"]
        path = first["saved"][0]["saved_as"]
        revision = self.fs.stat(path).revision
        spare.rename(record.copy)
        assert self.run("save", *options) == first
        assert self.fs.stat(path).revision == revision
        assert not self.records()
        return path


@pytest.fixture(scope="module")
def shared_machine(store: Client, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machine]:
    machine = Machine(store, tmp_path_factory.mktemp("unsaved"))
    yield machine
    assert machine.mount.stop() == 0


@pytest.fixture
def machine(shared_machine: Machine) -> Machine:
    for record in shared_machine.records():
        shutil.rmtree(record.copy)
    shared_machine.set_quota(1024 * MIB)
    shared_machine.fs.write(shared_machine.path, SMALL)
    return shared_machine


@pytest.fixture(scope="module")
def large() -> bytes:
    """More than a mount fetches for a copy."""
    return random.Random(0).randbytes(33 * MIB)


def append_line(file: BinaryIO) -> None:
    file.write(LINE)


def test_append_to_a_large_file_is_not_listed_as_the_file_and_is_saved_once(machine: Machine, large: bytes) -> None:
    machine.fs.write(machine.path, large, metadata={"color": "red"})
    machine.reject("ab", append_line)
    (listed,) = machine.run("status")["unsaved"]
    assert (listed["state"], listed["file"]) == ("changes", None)
    assert not list(machine.copies.rglob("file"))
    assert machine.save_twice() == machine.path
    assert machine.fs.read(machine.path) == large + LINE
    assert machine.fs.stat(machine.path).metadata["color"] == "red"


def test_writes_truncation_and_holes_are_saved(machine: Machine) -> None:
    def edit(file: BinaryIO) -> None:
        os.pwrite(file.fileno(), b"new", 5)
        file.truncate(100)
        os.pwrite(file.fileno(), b"end", MIB)

    expected = (SMALL[:5] + b"new" + SMALL[8:100]).ljust(MIB, b"\0") + b"end"
    assert machine.reject("r+b", edit).file.read_bytes() == expected
    machine.save_twice()
    assert machine.fs.read(machine.path) == expected


def test_repeated_rejections_are_saved_in_order(machine: Machine) -> None:
    machine.reject("wb", lambda file: file.write(b"a" * 3000))
    machine.reject("wb", lambda file: file.write(b"b" * 2000))
    machine.reject("ab", append_line)
    machine.reject("ab", append_line)
    machine.set_quota(2500)
    assert len(machine.run("save")["unsaved"]) == 4
    machine.set_quota(MIB)
    assert not machine.run("save")["unsaved"]
    assert machine.fs.read(machine.path) == b"b" * 2000 + 2 * LINE


def test_conflict_changes_nothing_and_both_versions_can_be_kept(machine: Machine, large: bytes) -> None:
    machine.fs.write(machine.path, large)
    machine.reject("ab", append_line)
    machine.fs.write(machine.path, b"newer")
    assert "has changed" in machine.problem()
    assert machine.fs.read(machine.save_twice("--keep-both")) == large + LINE
    assert machine.fs.read(machine.path) == b"newer"


def test_deleted_file_is_not_recreated(machine: Machine) -> None:
    machine.reject("ab", append_line)
    machine.fs.remove(machine.path)
    assert "moved or deleted" in machine.problem()
    assert not machine.fs.exists(machine.path)


def test_changes_under_a_lock_are_not_applied(machine: Machine) -> None:
    def append_locked(file: BinaryIO) -> None:
        fcntl.lockf(file, fcntl.LOCK_EX)
        file.write(LINE)

    machine.reject("ab", append_locked)
    assert "under a lock" in machine.problem()
    assert machine.fs.read(machine.path) == SMALL


def test_corrupt_data_is_not_saved(machine: Machine) -> None:
    machine.reject("ab", append_line).file.write_bytes(SMALL + bytes(len(LINE)))
    assert "damaged" in machine.problem()
    assert machine.fs.read(machine.path) == SMALL


def test_another_cluster_is_rejected(machine: Machine) -> None:
    machine.reject("ab", append_line)
    with LocalCluster(nodes=1) as other, other.client() as fs:
        assert "another cluster" in machine.problem(fs.options.endpoints[0])


def test_damaged_records_are_listed_and_hide_nothing(machine: Machine) -> None:
    copy = machine.reject("ab", append_line).copy
    damages = [("about.json", b""), ("about.json", b'{"path": 1}'), ("changes.json", b"\0"), ("bytes/file", b"")]
    for number, (name, data) in enumerate(damages):
        (shutil.copytree(copy, Path(f"{copy}{number}")) / name).write_bytes(data)
    (shutil.copytree(copy, Path(f"{copy}x")) / "about.json").unlink()
    listed = machine.run("status", str(machine.mount.directory))["unsaved"]
    assert [(one["state"], one["file"]) for one in listed[1:]] == [("damaged", None)] * 5
    assert len(machine.run("save")["unsaved"]) == 5
    assert machine.fs.read(machine.path) == SMALL + LINE


def test_copies_of_release_0_4_0(machine: Machine) -> None:
    for missing_bytes, data in [(0, SMALL + LINE), (len(SMALL), bytes(len(SMALL)) + LINE)]:
        copy = machine.copies / f"20260101-000000-000000-{missing_bytes}"
        (copy / "bytes").mkdir(parents=True)
        (copy / "bytes/file").write_bytes(data)
        about = {"path": machine.path, "mount": "/mnt", "why": "quota", "time_s": 1.0, "missing_bytes": missing_bytes}
        (copy / "about.json").write_text(json.dumps(about))
    whole, partial = machine.records()
    assert (whole.state, partial.state, partial.file) == ("whole", "fragments", None)
    assert "bytes/file" not in partial.describe()
    (saved,) = machine.run("save", "--keep-both")["saved"]
    assert machine.fs.read(saved["saved_as"]) == SMALL + LINE
    assert machine.fs.read(machine.path) == SMALL
    assert machine.records() == [partial]


def test_file_whose_uploads_were_discarded_is_not_saved(machine: Machine, large: bytes) -> None:
    machine.fs.write(f"{machine.top}/source", large[: 4 * MIB])
    directory = machine.mount.directory
    with suppress(OSError), (directory / "source").open("rb") as source, (directory / "file").open("wb") as file:
        copy_file_range(source.fileno(), file.fileno(), 4 * MIB)
        machine.set_quota(1)
        file.write(large[: 5 * MIB])
    wait_until("a local copy", machine.records)
    machine.set_quota(1024 * MIB)
    assert "Only fragments" in machine.problem()
    assert machine.fs.read(machine.path) == SMALL


def test_new_file_is_left_to_its_mount_and_then_created_with_its_mode(store: Client, tmp_path: Path) -> None:
    machine = Machine(store, tmp_path, "-o", "writeback")
    try:
        machine.set_quota(1)
        (machine.mount.directory / "new").mkdir()
        with open(os.open(machine.mount.directory / "new/key", os.O_CREAT | os.O_WRONLY, 0o600), "wb") as file:
            file.write(LINE)
        wait_until("a local copy", machine.records)
        assert "still tries" in machine.problem()
    finally:
        machine.mount.stop()
    machine.set_quota(MIB)
    data, entry = store.read_with_stat(machine.save_twice())
    assert (data, read_attributes(entry.metadata).mode & 0o777) == (LINE, 0o600)


@pytest.mark.deep
def test_append_that_an_outage_interrupts_is_saved_once(tmp_path: Path) -> None:
    """The frozen node may apply the dead mount's request when it continues."""
    with LocalCluster(nodes=1) as cluster, cluster.client() as fs:
        machine = Machine(fs, tmp_path)
        fs.write(machine.path, SMALL)
        command = [sys.executable, "-c", APPEND_TWICE, machine.mount.directory / "file"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as writer:
            writer.stdout.read(1)
            with pause_nodes(cluster, *cluster.nodes):
                writer.stdin.write(b"\n")
                writer.stdout.read(1)
                writer.kill()
                assert machine.mount.stop() == 0
        assert [(one.state, one.file) for one in machine.records()] == [("changes", None)]
        cluster.wait_ready()
        machine.save_twice()
        assert fs.read(machine.path) == SMALL + b"12"


@pytest.mark.skipif(os.getuid() != 0, reason="mounting a tmpfs needs root")
def test_full_disk_keeps_the_changes_alone_or_reports_the_loss(store: Client, tmp_path: Path) -> None:
    (tmp_path / "state").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=256k", "tmpfs", tmp_path / "state"], check=True)
    machine = Machine(store, tmp_path)
    try:
        store.write(machine.path, b"x" * MIB)
        assert machine.reject("ab", append_line).state == "changes"
        with pytest.raises(OSError, match="No space"):
            (tmp_path / "state/filler").write_bytes(bytes(MIB))
        machine.reject("ab", append_line)
        (lost,) = machine.run("save", str(machine.mount.directory))["unsaved"]
        assert (lost["path"], lost["state"]) == (machine.path, "lost")
        assert store.read(machine.path) == b"x" * MIB + LINE
    finally:
        machine.mount.stop()
        subprocess.run(["umount", "--lazy", tmp_path / "state"], check=True)
