"""What one volume can use of its node."""

import errno
import os
import signal
from pathlib import Path

import msgspec
import pytest
from grpclib.const import Status
from grpclib.exceptions import GRPCError

from raftfs.interfaces.csi.node import messages
from raftfs.interfaces.csi.node.staged_volume import MountSpec, StagedVolume
from raftfs.interfaces.csi.node.unsaved_index import UnsavedIndex
from raftfs.interfaces.csi.node.volume_limits import NodeLimits, VolumeLimits
from raftfs.interfaces.mount.content.budget import Budget
from raftfs.interfaces.mount.content.unsaved_files import default_unsaved_directory, list_unsaved
from raftfs.interfaces.mount.content.unsaved_writer import LocalCopy, UnsavedCopyStore
from tests.interfaces.csi.node.machine import QUOTA_BYTES, Machine
from tests.support.clusters import wait_until

MIB = 1 << 20


@pytest.fixture(scope="module")
def small_machine(machine: Machine) -> Machine:
    machine.stop("node", signal.SIGTERM)
    machine.start("node", plugin_options=["--max-volumes=2", "--unsaved-size=3Mi", "--temp-size=8Mi"])
    return machine


@pytest.mark.cluster
async def test_a_volume_that_exceeds_its_limits_harms_no_other(small_machine: Machine) -> None:
    machine = small_machine
    greedy, other = machine.new_volume(), machine.new_volume()
    greedy_pod, other_pod = await machine.attach(greedy), await machine.attach(other)
    assert (await machine.call("NodeGetInfo", messages.Empty(), messages.NodeInfo)).max_volumes == 2
    with pytest.raises(GRPCError, match="limit of 2 raftfs volumes") as full:
        await machine.stage(machine.new_volume())
    assert full.value.status == Status.RESOURCE_EXHAUSTED
    await machine.stage(other)

    for number in range(4):
        with pytest.raises(OSError, match="quota exceeded"):
            (greedy_pod.files / str(number)).write_bytes(bytes(QUOTA_BYTES + 100_000))
    with (greedy_pod.files / "deleted").open("wb", buffering=0) as deleted:
        (greedy_pod.files / "deleted").unlink()
        with pytest.raises(OSError) as no_space:
            deleted.writelines([bytes(MIB)] * 16)
        assert no_space.value.errno == errno.ENOSPC
        with (other_pod.files / "deleted").open("wb", buffering=0) as others:
            (other_pod.files / "deleted").unlink()
            assert all(others.write(bytes(MIB)) == MIB for _ in range(8))
    await machine.detach(greedy, greedy_pod)
    assert sum(greedy.id in one.path for one in list_unsaved(default_unsaved_directory())) == 2

    # No real limit is this low, so the test writes the plugin's request to the mounter itself.
    staged = StagedVolume(machine.state, greedy.id)
    spec = StagedVolume(machine.state, other.id).spec()
    assert spec is not None
    tiny = msgspec.structs.replace(spec, path=greedy.path, limits=VolumeLimits(memory_bytes=MIB))
    staged.request_mount(tiny, greedy.token)
    assert "exceeded csi.node.limits.memory" in wait_until("the mount is stopped", staged.stop_reason)
    await machine.call("NodeUnstageVolume", messages.VolumeAtPath(greedy.id, tiny.staging_path))
    (other_pod.files / "greeting").write_bytes(b"unharmed")
    await machine.detach(other, other_pod)


def test_a_node_without_free_memory_takes_no_volume() -> None:
    assert NodeLimits().why_full(1000, 256 * MIB) is None
    assert "255 MiB of available memory" in str(NodeLimits().why_full(0, 255 * MIB))


def test_the_volumes_of_an_older_plugin_get_the_default_limits() -> None:
    spec = b'{"endpoints": [], "path": "/volumes/a", "options": [], "staging_path": "/staging"}'
    assert msgspec.json.decode(spec, type=MountSpec).limits == VolumeLimits()


async def test_only_old_copies_of_reported_errors_expire(tmp_path: Path) -> None:
    limited = UnsavedCopyStore(tmp_path, Path("/mount"), Budget(unsaved_size=MIB))
    unlimited = UnsavedCopyStore(tmp_path, Path("/mount"), Budget())
    copy = LocalCopy(1, [(0, b"x")])
    reported = limited.write_copy("/reported", copy, "rejected", is_reported=True)
    retained = limited.write_copy("/retained", copy, "rejected")
    older = unlimited.write_copy("/older-release", copy, "rejected", is_reported=True)
    corrupt = limited.write_copy("/corrupt", copy, "rejected")
    assert reported and retained and older and corrupt  # noqa: PT018
    (corrupt / "about.json").write_bytes(b"")
    index = UnsavedIndex(tmp_path)

    async def paths_after_expiry() -> set[str]:
        await index.expire(86_400)
        return {one.record.path for one in (await index.by_mount_point())["/mount"]}

    assert await paths_after_expiry() == {"/reported", "/retained", "/older-release"}
    (retained / "about.json").write_bytes(b"not read again")
    for directory in (reported, retained, older):
        os.utime(directory, (0, 0))
    assert await paths_after_expiry() == {"/retained", "/older-release"}
