"""The plugin over its socket, with real mounts: repeated, concurrent, reordered and invalid calls, and failures."""

import asyncio
import errno
import json
import math
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest
from aiohttp import web
from grpclib.const import Status
from grpclib.exceptions import GRPCError

from raftfs.common.disk.mounts import read_mounts
from raftfs.interfaces.csi.kubernetes import Kubernetes
from raftfs.interfaces.csi.node import messages
from raftfs.interfaces.csi.node.monitor import Monitor
from raftfs.interfaces.csi.node.mount_table import bind, detach
from raftfs.interfaces.csi.node.unsaved_index import UnsavedIndex
from raftfs.interfaces.mount.cache.rollback_detection import VERIFY_INTERVAL_S
from raftfs.interfaces.mount.content.unsaved_files import default_unsaved_directory, list_unsaved
from tests.interfaces.csi.node.machine import DRIVER, QUOTA_BYTES, Machine, Pod, Volume
from tests.support.clusters import wait_until
from tests.support.scripted_server import ScriptedServer, read_body

pytestmark = pytest.mark.cluster

_WRITER_SCRIPT = """
import os, sys
file = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT)
print(flush=True)
for line in sys.stdin.buffer:
    os.write(file, line)
    print(flush=True)
os.close(file)
"""


class Writer:
    """A program that keeps a file open. The test's own descriptors would be closed by each child, which can block."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        assert process.stdin is not None
        assert process.stdout is not None
        self.process, self._input, self._output = process, process.stdin, process.stdout
        assert self._output.readline() == b"\n"

    def write(self, line: bytes) -> None:
        self._input.write(line)
        self._input.flush()
        assert self._output.readline() == b"\n"


@contextmanager
def writing(file: Path) -> Iterator[Writer]:
    command = [sys.executable, "-S", "-c", _WRITER_SCRIPT, str(file)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        yield Writer(process)


class ApiServer:
    """Records what the monitor sends, and answers evictions with ``eviction_status``."""

    def __init__(self) -> None:
        self.eviction_status = 201
        self.evictions: list[tuple[str, str]] = []
        self.events: list[tuple[str, str, str]] = []
        self.monitor: Monitor

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        if request.method == "GET":
            return web.json_response({}, status=404)
        body = json.loads((await read_body(request)).body)
        if request.path.endswith("/eviction"):
            self.evictions.append((request.path, body["deleteOptions"]["preconditions"]["uid"]))
            return web.json_response({"message": "the budget forbids it"}, status=self.eviction_status)
        self.events.append((body["involvedObject"]["name"], body["reason"], body["message"]))
        return web.json_response({}, status=201)


@pytest.fixture
async def api(machine: Machine, tmp_path: Path) -> AsyncIterator[ApiServer]:
    (tmp_path / "token").write_text("service account")
    api = ApiServer()
    async with ScriptedServer([api.handle]) as server, Kubernetes(server.url, tmp_path / "token") as kubernetes:
        api.monitor = Monitor(machine.state, "node1", kubernetes, UnsavedIndex(default_unsaved_directory()), math.inf)
        await api.monitor.check_unsaved()  # reports the unsaved files of earlier tests
        api.events.clear()
        yield api


async def status_of(call: Awaitable[object]) -> Status:
    try:
        await call
    except GRPCError as error:
        return error.status
    return Status.OK


def eviction_of(pod: Pod) -> tuple[str, str]:
    return f"/api/v1/namespaces/team/pods/{pod.name}/eviction", pod.uid


def signal_mount(machine: Machine, volume: Volume, number: int) -> int:
    pid = machine.mount_pid(volume)
    assert pid is not None
    os.kill(pid, number)
    return pid


def unsaved_files(volume: Volume) -> list[tuple[str, bytes]]:
    found = [one for one in list_unsaved(default_unsaved_directory()) if volume.id in one.path]
    return [(one.file.name, one.file.read_bytes()) for one in found]


async def test_every_call_can_be_repeated_also_concurrently_and_after_a_crash(machine: Machine) -> None:
    volume, writer, reader = machine.new_volume("noexec"), machine.new_pod(), machine.new_pod()
    await asyncio.gather(*(machine.stage(volume) for _ in range(3)))
    pid = machine.mount_pid(volume)
    assert volume.token.encode() not in b"".join(Path(f"/proc/{pid}/{n}").read_bytes() for n in ("cmdline", "environ"))

    async def publish_both() -> None:
        await asyncio.gather(machine.publish(volume, writer), machine.publish(volume, reader, read_only=True))

    await asyncio.gather(publish_both(), publish_both())
    with writing(writer.files / "log") as program:
        program.write(b"before\n")
        machine.stop("node", signal.SIGKILL)
        program.write(b"during\n")
        machine.start("node")
        await machine.stage(volume)
        await publish_both()
    assert machine.mount_pid(volume) == pid
    assert (reader.files / "log").read_bytes() == b"before\nduring\n"
    assert Path("/proc/self/mountinfo").read_text().count(f"/host/{writer.uid}/") == 1
    assert {"ro", "noexec", "nosuid", "nodev"} <= set(read_mounts()[reader.files].options)
    with pytest.raises(OSError, match="Read-only file system"):
        (reader.files / "log").write_bytes(b"")
    with machine.cluster.client() as fs:
        assert fs.history.list(f"{volume.path}/log").versions[0].author.name == volume.id
    stats = await machine.stats(volume, reader)
    assert stats.usage[0] == messages.Usage(QUOTA_BYTES - 19, QUOTA_BYTES, 19, messages.BYTES)
    assert not stats.condition.abnormal

    await asyncio.gather(*(machine.detach(volume, writer, reader) for _ in range(2)))
    await machine.detach(volume, writer, reader)
    with machine.cluster.client() as fs:
        assert fs.read(f"{volume.path}/log") == b"before\nduring\n"


async def test_calls_in_the_wrong_order_or_for_another_volume_change_nothing(machine: Machine) -> None:
    volume, other, pod = machine.new_volume(), machine.new_volume(), machine.new_pod()
    await machine.detach(volume, pod)
    assert await status_of(machine.publish(volume, pod)) == Status.FAILED_PRECONDITION
    assert await status_of(machine.stats(volume, pod)) == Status.NOT_FOUND
    await asyncio.gather(machine.stage(volume), machine.stage(other))
    await machine.publish(volume, pod)

    assert await status_of(machine.unstage(volume)) == Status.FAILED_PRECONDITION
    assert await status_of(machine.stage(replace(volume, options=["soft"]))) == Status.ALREADY_EXISTS
    assert await status_of(machine.stage(replace(volume, token=other.token))) == Status.PERMISSION_DENIED
    assert await status_of(machine.publish(volume, pod, read_only=True)) == Status.ALREADY_EXISTS
    assert await status_of(machine.publish(other, pod)) == Status.ALREADY_EXISTS
    assert await status_of(machine.publish(volume, machine.new_pod(), ephemeral="true")) == Status.INVALID_ARGUMENT
    await machine.unpublish(other, pod)
    await machine.call("NodeUnstageVolume", messages.VolumeAtPath(volume.id, "/elsewhere"))
    assert (pod.files / "greeting").read_bytes() == b"hello"

    racing = machine.new_pod()
    calls = machine.unstage(other), machine.stage(other), machine.publish(other, racing), machine.unstage(other)
    expected = {Status.OK, Status.ABORTED, Status.FAILED_PRECONDITION, Status.UNAVAILABLE}
    assert set(await asyncio.gather(*map(status_of, calls))) <= expected
    assert racing.files not in read_mounts() or (racing.files / "greeting").read_bytes() == b"hello"
    await asyncio.gather(machine.detach(volume, pod), machine.detach(other, racing))


async def test_a_read_only_many_volume_is_mounted_read_only(machine: Machine) -> None:
    """The pod does not ask for ``readOnly``; the claim's access mode alone decides."""
    volume = replace(machine.new_volume(), access_mode=3)  # MULTI_NODE_READER_ONLY in the CSI specification
    pod = await machine.attach(volume)
    try:
        assert (pod.files / "greeting").read_bytes() == b"hello"
        with pytest.raises(OSError, match="Read-only file system"):
            (pod.files / "greeting").write_bytes(b"changed")
    finally:
        await machine.detach(volume, pod)


async def test_invalid_requests_are_rejected_before_anything_is_created(machine: Machine) -> None:
    volume, pod, linked = machine.new_volume(), machine.new_pod(), machine.new_pod()
    before = sorted(os.listdir(machine.state))
    for name in ("", "..", f"{volume.id}/..", f"../{volume.id}", f"{volume.id}\n", volume.id.upper()):
        odd = replace(volume, id=name)
        calls = machine.stage(odd), machine.publish(odd, pod), machine.unpublish(odd, pod), machine.unstage(odd)
        assert set(await asyncio.gather(*map(status_of, calls))) == {Status.INVALID_ARGUMENT}
    linked.target.parent.rmdir()
    linked.target.parent.symlink_to(machine.directory)
    for target in (Path("mount"), machine.kubelet, pod.target / "..", pod.files, linked.target):
        calls = (
            machine.publish(volume, replace(pod, target=target)),
            machine.unpublish(volume, replace(pod, target=target)),
        )
        assert set(await asyncio.gather(*map(status_of, calls))) == {Status.INVALID_ARGUMENT}
    for call in (
        machine.stage(replace(volume, options=["suid"])),
        machine.stage(replace(volume, options=[f"ro,token=@{machine.cluster.token}"])),
        machine.stage(replace(volume, token=f"@{machine.cluster.token}")),
        machine.call("NodeStageVolume", messages.StageRequest(volume.id, "/block", messages.VolumeCapability())),
        machine.publish(volume, replace(pod, name="../other")),
    ):
        assert await status_of(call) == Status.INVALID_ARGUMENT
    assert await status_of(machine.stage(replace(volume, token=""))) == Status.PERMISSION_DENIED
    with machine.cluster.client() as fs:
        fs.remove(volume.path, recursive=True)
    assert await status_of(machine.stage(volume)) == Status.NOT_FOUND
    assert sorted(os.listdir(machine.state)) == before


async def test_unpublishing_never_deletes_files(machine: Machine) -> None:
    volume, pod = machine.new_volume(), machine.new_pod()
    pod.target.mkdir()
    (pod.target / "local").write_bytes(b"kept")
    assert await status_of(machine.unpublish(volume, pod)) == Status.INTERNAL
    assert (pod.target / "local").read_bytes() == b"kept"


async def test_the_plugin_registers_itself(machine: Machine) -> None:
    info = await machine.call("/pluginregistration.Registration/GetInfo", messages.Empty(), messages.RegistrationInfo)
    assert info == messages.RegistrationInfo("CSIPlugin", DRIVER, str(machine.socket), ["1.0.0"])
    assert await machine.call("NodeGetInfo", messages.Empty(), messages.NodeInfo) == messages.NodeInfo("node1")


async def test_a_killed_mount_is_replaced_and_only_its_pods_are_evicted(machine: Machine, api: ApiServer) -> None:
    volume = machine.new_volume()
    old = await machine.attach(volume, "old")
    pid = signal_mount(machine, volume, signal.SIGKILL)
    wait_until("a new mount process", lambda: machine.mount_pid(volume) not in (None, pid))
    new = await machine.attach(volume, "new")
    assert (new.files / "greeting").read_bytes() == b"hello"
    with pytest.raises(OSError) as dead:
        (old.files / "greeting").read_bytes()
    assert dead.value.errno == errno.ENOTCONN
    assert [(await machine.stats(volume, pod)).condition.abnormal for pod in (old, new)] == [True, False]
    assert await status_of(machine.publish(volume, old)) == Status.UNAVAILABLE

    for api.eviction_status in (429, 429, 429, 201, 201):
        await api.monitor.check()
    assert api.evictions == [eviction_of(old)] * 3
    assert [event[:2] for event in api.events] == [("old", "EvictionBlocked"), ("old", "MountDied")]
    await machine.detach(volume, old, new)


async def test_a_frozen_mount_blocks_no_call_and_unsaved_files_are_reported(machine: Machine, api: ApiServer) -> None:
    volume = machine.new_volume()
    first = await machine.attach(volume)
    with writing(first.files / "large") as program:
        program.write(b"x" * QUOTA_BYTES + b"\n")
    wait_until("a local copy", lambda: unsaved_files(volume))

    signal_mount(machine, volume, signal.SIGSTOP)
    try:
        await machine.stage(volume)
        await machine.publish(volume, second := machine.new_pod(), read_only=True)
        assert "unsaved files on this node: 1" in (await machine.stats(volume, second)).condition.message
        for _ in range(2):
            await api.monitor.check()
            await api.monitor.check_unsaved()
        await asyncio.gather(machine.unpublish(volume, first), machine.unpublish(volume, second))
    finally:
        signal_mount(machine, volume, signal.SIGCONT)
    await machine.detach(volume, first, second)
    assert unsaved_files(volume) == [("large", b"x" * QUOTA_BYTES + b"\n")]
    assert api.evictions == []
    assert [event[:2] for event in api.events] == [("node1", "UnsavedFiles")]
    assert f"{volume.path}/large could not be saved" in api.events[0][2]


@pytest.mark.deep
async def test_a_pod_is_deleted_without_a_quorum_and_its_data_is_kept(machine: Machine) -> None:
    volume, other = machine.new_volume(), machine.new_volume()
    pod = await machine.attach(volume)
    sub_path = machine.directory / "sub-path"
    sub_path.touch()
    bind(pod.files / "greeting", sub_path)
    with writing(pod.files / "last") as program:
        program.write(b"one\n")
        machine.cluster.kill("n1")
        program.process.kill()
    try:
        assert (await machine.stats(volume, pod)).condition.abnormal
        assert sub_path.stat().st_size == len(b"hello")  # as the kubelet does before it unmounts a subPath
        detach(sub_path)
        assert await status_of(machine.stage(other)) == Status.UNAVAILABLE
        await machine.detach(volume, pod)
    finally:
        machine.cluster.start("n1")
    with machine.cluster.client() as fs:  # the background save may have been faster than the kill
        assert unsaved_files(volume) == [("last", b"one\n")] or fs.read(f"{volume.path}/last") == b"one\n"


@pytest.mark.deep
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
async def test_a_new_mounter_mounts_again(machine: Machine, api: ApiServer, number: int) -> None:
    volume = machine.new_volume()
    old = await machine.attach(volume, "old")
    with writing(old.files / "open") as program:
        program.write(b"saved on exit\n")
        machine.stop("mounter", number)
        machine.start("mounter")
        wait_until("a new mount process", lambda: machine.mount_pid(volume))
    new = await machine.attach(volume, "new")
    assert (new.files / "open").read_bytes() == b"saved on exit\n"
    await api.monitor.check()
    await api.monitor.check()
    assert api.evictions == [eviction_of(old)]
    await machine.detach(volume, old, new)


@pytest.mark.deep
async def test_after_a_reboot_the_kubelet_can_clean_up_or_mount_again(machine: Machine) -> None:
    volumes = machine.new_volume(), machine.new_volume()
    pods = [await machine.attach(volume) for volume in volumes]
    assert [machine.stop(program, signal.SIGTERM) for program in ("node", "mounter")] == [0, 0]
    for pod in pods:
        detach(pod.target)
    assert not any(machine.state in mount_point.parents for mount_point in read_mounts())
    shutil.rmtree(machine.state)
    machine.start("node", "mounter")

    await machine.detach(volumes[0], pods[0])
    await machine.stage(volumes[1])
    await machine.publish(volumes[1], pods[1])
    assert (pods[1].files / "greeting").read_bytes() == b"hello"
    await machine.detach(volumes[1], pods[1])


@pytest.mark.deep
async def test_a_mount_is_replaced_after_a_rollback(machine: Machine, api: ApiServer, tmp_path: Path) -> None:
    volume, cluster = machine.new_volume(), machine.cluster
    old = await machine.attach(volume, "old")
    pid = machine.mount_pid(volume)
    cluster.stop("n1")
    shutil.copytree(cluster.data_dir("n1"), tmp_path / "copy")
    cluster.start("n1")
    (old.files / "greeting").write_bytes(b"lost history")
    cluster.stop("n1")
    time.sleep(VERIFY_INTERVAL_S)  # noqa: ASYNC251 - the mount trusts its last check this long
    shutil.rmtree(cluster.data_dir("n1"))
    shutil.copytree(tmp_path / "copy", cluster.data_dir("n1"))
    cluster.start("n1")

    wait_until("a new mount process", lambda: machine.mount_pid(volume) not in (None, pid))
    new = await machine.attach(volume, "new")
    assert (new.files / "greeting").read_bytes() == b"hello"
    await api.monitor.check()
    await api.monitor.check()
    assert api.evictions == [eviction_of(old)]
    await machine.detach(volume, old, new)
