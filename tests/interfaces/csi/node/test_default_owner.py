"""Which pods can write to the directories and files that other interfaces created in a volume."""

import stat
from dataclasses import replace
from pathlib import Path

import pytest

from raftfs.interfaces.csi.node.default_owner import owner_options_for
from raftfs.interfaces.csi.node.staged_volume import MountSpec, StagedVolume
from tests.interfaces.csi.node.machine import Machine
from tests.interfaces.mount.system_calls import as_user, portable_stat

OPENSHIFT_ID = 1_000_680_000
TEAM, OTHER_TEAM = 2000, 3000


@pytest.mark.parametrize(
    ("metadata", "expected"),
    [
        ({"uid": "0", "gid": "0", "mode": "040777"}, "uid=0,gid=0,umask=000"),
        ({"uid": "0", "gid": "1000680000", "mode": "042770"}, "uid=0,gid=1000680000,umask=002"),
        ({"uid": "7", "gid": "8", "mode": "040755"}, "uid=7,gid=8,umask=022"),
        ({"mode": "040700"}, "uid=0,gid=0,umask=022"),
        ({"gid": "8"}, "uid=0,gid=8,umask=002"),
        ({"uid": "7"}, "uid=7,gid=0,umask=022"),
        ({}, "uid=0,gid=0,umask=000"),
        ({"uid": "0,suid", "gid": "4294967295", "mode": "040755"}, "uid=0,gid=0,umask=022"),
    ],
)
def test_the_options_follow_the_top_directory(metadata: dict[str, str], expected: str) -> None:
    assert ",".join(owner_options_for(metadata)) == expected


@pytest.mark.cluster
async def test_pods_with_different_groups_write_to_uploads_but_not_to_stored_owners(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    volume = machine.new_volume()
    with machine.cluster.client() as fs:
        fs.set_metadata(volume.path, {"uid": "0", "gid": "0", "mode": "040777"})
        fs.write(f"{volume.path}/uploads/file", b"", parents=True)
        fs.mkdir(f"{volume.path}/owned")
        fs.set_metadata(f"{volume.path}/owned", {"uid": "7", "gid": "7", "mode": "040755"})
    pod = await machine.attach(volume)
    with monkeypatch.context() as patch:
        patch.chdir(pod.files)
        for user, group in ((1000, TEAM), (OPENSHIFT_ID, OPENSHIFT_ID)):
            with as_user(user, group):
                Path("uploads/file").write_text("changed")
                Path(f"uploads/{user}").touch()
                assert portable_stat(f"uploads/{user}")[1:3] == (user, group)
                with pytest.raises(PermissionError):
                    Path("owned/new").touch()
    await machine.detach(volume, pod)


@pytest.mark.cluster
async def test_only_the_group_of_a_volume_writes_to_its_uploads(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    volume = machine.new_volume()
    with machine.cluster.client() as fs:
        fs.set_metadata(volume.path, {"uid": "0", "gid": str(TEAM), "mode": "042770"})
        fs.mkdir(f"{volume.path}/uploads")
        pod = await machine.attach(volume)
        fs.set_metadata(volume.path, {"mode": "042777"})
    await machine.stage(volume)  # the kubelet repeats it after a restart; the running mount keeps its options
    with monkeypatch.context() as patch:
        patch.chdir(pod.files / "uploads")  # as with a subPath
        with as_user(1000, 0, TEAM):
            Path("new").mkdir()
        assert portable_stat("new")[1:3] == (1000, TEAM)
        assert Path("new").stat().st_mode & stat.S_ISGID
        with as_user(1000, 0, OTHER_TEAM), pytest.raises(PermissionError):
            Path("other").mkdir()
    await machine.detach(volume, pod)


@pytest.mark.cluster
async def test_explicit_options_and_mounts_of_an_older_plugin_are_left_alone(machine: Machine) -> None:
    volume = machine.new_volume()
    staged = StagedVolume(machine.state, volume.id)
    endpoints = tuple(machine.cluster.node_urls.values())
    staged.request_mount(MountSpec(endpoints, volume.path, [], volume.staging_path), volume.token)
    pod = await machine.attach(volume)
    assert portable_stat(str(pod.files / "greeting"))[:3] == ("-rw-r--r--", 0, 0)
    await machine.detach(volume, pod)

    volume = replace(volume, options=["uid=7"])
    pod = await machine.attach(volume)
    assert portable_stat(str(pod.files / "greeting"))[:3] == ("-rw-r--r--", 7, 0)
    await machine.detach(volume, pod)
