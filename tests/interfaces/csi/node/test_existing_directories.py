"""Existing directories as volumes, with the real plugin and real mounts."""

import os
from contextlib import suppress
from dataclasses import replace

import pytest
from grpclib.exceptions import GRPCError

from raftfs.interfaces.csi.existing_directories import TOKEN_PREFIX
from tests.interfaces.csi.node.machine import Machine, Volume

pytestmark = pytest.mark.cluster

_READ_ONLY_MANY = 3


def allow(machine: Machine, name: str, role: str, path: str) -> Volume:
    """Register a token as the setup Job does, and return a volume for the whole directory."""
    with machine.cluster.client() as fs:
        fs.write(f"{path}/greeting", b"hello", parents=True)
        token = fs.admin.tokens.create(TOKEN_PREFIX + name, [f"{role}:{path}"])
    return Volume(name, token, attributes={"path": path})


async def test_volumes_on_one_directory_keep_their_own_path_and_mode(machine: Machine) -> None:
    path = "/shared/a b,c:d"
    writable = allow(machine, "shared", "writer", path)
    writable.options = ["defaults", "noatime", "nodiratime", "gid=1000680000"]
    read_only = replace(allow(machine, "shared-ro", "reader", path), access_mode=_READ_ONLY_MANY)
    writer = await machine.attach(writable)
    (writer.files / "answer").write_bytes(b"world")
    reader = await machine.attach(read_only)
    await machine.publish(read_only, reader)
    assert (writer.files / "greeting").stat().st_gid == 1000680000
    assert (reader.files / "answer").read_bytes() == b"world"
    with pytest.raises(OSError, match="Read-only file system"):
        (reader.files / "answer").write_bytes(b"changed")
    assert not (await machine.stats(read_only, reader)).condition.abnormal

    # For a second PersistentVolume with the same handle, the kubelet may skip the staging.
    with machine.cluster.client() as fs:
        fs.mkdir(f"{path}/part")
    for twin in replace(writable, attributes={"path": f"{path}/part"}), replace(read_only, id=writable.id):
        with pytest.raises(GRPCError, match="a handle of its own"):
            await machine.stage(twin)
        with pytest.raises(GRPCError, match="a handle of its own"):
            await machine.publish(twin, machine.new_pod())
    await machine.detach(read_only, reader)

    with machine.cluster.client() as fs:
        fs.rename(path, "/shared/private")
        fs.write("/shared/private/secret", b"secret")
        with pytest.raises((FileNotFoundError, PermissionError)):
            (writer.files / "secret").read_bytes()
        with suppress(OSError):
            (writer.files / "late").write_bytes(b"late")
        await machine.detach(writable, writer)
        assert not fs.exists("/shared/private/late")
        assert not fs.exists(path)


async def test_a_directory_that_is_not_allowed_is_rejected_with_the_next_step(machine: Machine) -> None:
    volume = allow(machine, "data", "writer", "/data")
    revoked = allow(machine, "removed", "writer", "/data")
    provisioned = machine.new_volume()
    with machine.cluster.client() as fs:
        fs.admin.tokens.revoke(f"{TOKEN_PREFIX}removed")
        fs.mkdir("/database")
        fs.write("/data/link", b"/database", metadata={"mode": "120777"})
        unlisted_token = fs.admin.tokens.create("unlisted", ["writer:/data"])

    def at(path: str) -> Volume:
        return replace(volume, attributes={"path": path})

    before = sorted(os.listdir(machine.state))
    for rejected, message in (
        (at("/database"), "does not allow /database: list the directory in .* csi.existingDirectories"),
        (at("/data/../database"), "correct volumeAttributes.path"),
        (at("/data/a\nb"), "absolute path"),
        (at("data"), "absolute path"),
        (at("/"), "overlaps /volumes"),
        (replace(at(provisioned.path), token=provisioned.token), "overlaps /volumes"),
        (at("/data/missing"), "does not exist: create or restore it"),
        (at("/data/link"), "symbolic link"),
        (at("/data/link/below"), "symbolic link|does not exist"),
        (replace(volume, attributes={}), "set volumeAttributes.path"),
        (replace(volume, attributes={"path": "/data", "subDir": "a"}), "'subDir' is unknown"),
        (replace(volume, id="/data"), "use the name of the PersistentVolume"),
        (replace(volume, id=provisioned.id), "choose another volumeHandle"),
        (replace(volume, token=""), "has no token"),
        (replace(volume, token=unlisted_token), "does not allow /data"),
        (revoked, "was revoked"),
        (allow(machine, "data-ro", "reader", "/data"), "is read-only .* ReadOnlyMany"),
    ):
        with pytest.raises(GRPCError, match=message):
            await machine.stage(rejected)
    assert sorted(os.listdir(machine.state)) == before
