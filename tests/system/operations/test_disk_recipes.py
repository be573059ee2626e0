"""Runs the recipes of docs/operations/disks.md on loop devices."""

import mmap
import os
import random
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from raftfs.common.disk.direct_io import try_write_direct
from raftfs.server.encrypted_storage import find_encryption_problem
from raftfs.testing import ClusterError, LocalCluster
from tests.docs.conftest import code_blocks
from tests.support.clusters import SMALL_RESERVE_BYTES, run_raftfs, wait_until
from tests.support.host_resources import MIB, skip_unsupported
from tests.support.repository import ROOT

DISK_BYTES = 256 * MIB


def run(*command: str | Path) -> str:
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.strip()


def run_recipe(first_words: str, names: dict[str, str | Path]) -> None:
    """Run the page's script that starts with ``first_words``, with its devices and paths replaced."""
    page = (ROOT / "docs" / "operations" / "disks.md").read_text()
    (script,) = (block.text for block in code_blocks(page) if block.text.startswith(first_words))
    for shown, used in names.items():
        script = script.replace(shown, str(used))
    assert "/dev/sd" not in script
    run("bash", "-ec", script)


@contextmanager
def loop_devices(folder: Path, number: int, mount_point: Path, program: str) -> Iterator[list[str]]:
    if os.geteuid() != 0 or shutil.which(program) is None:
        skip_unsupported(f"a recipe that needs root and {program}")
    mount_point.mkdir(parents=True)
    with ExitStack() as stack:
        devices = []
        for image in (folder / f"{mount_point.name}-{index}.img" for index in range(number)):
            run("truncate", "--size", str(DISK_BYTES), image)
            stack.callback(image.unlink)
            devices.append(run("losetup", "--find", "--show", image))
            stack.callback(run, "losetup", "--detach", devices[-1])
        stack.callback(subprocess.run, ["umount", "--lazy", mount_point])
        yield devices


@pytest.mark.deep
def test_fscrypt_hides_contents_names_and_secrets(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    # Keep fscrypt's configuration out of the machine's /etc and root directory.
    monkeypatch.setenv("FSCRYPT_CONF", str(tmp_path / "fscrypt.conf"))
    monkeypatch.setenv("FSCRYPT_ROOT_MNT", str(root := tmp_path / "root"))
    disk, data = tmp_path / "cluster" / "disk", tmp_path / "cluster" / "n1" / "data"
    small, large, name = b"a confidential note", b"a confidential report " * 50_000, "confidential-name"
    with (
        loop_devices(tmp_path, 1, disk, "fscrypt") as (device,),
        loop_devices(tmp_path, 1, root, "fscrypt") as (other,),
    ):
        run("mkfs.ext4", "-q", "-O", "encrypt", other)
        run("mount", other, root)
        names = {"/dev/sdb": device, "/srv/disk": disk, "/run/raftfs.key": tmp_path / "key"}
        run_recipe("mkfs.ext4", names)
        data.parent.mkdir()
        data.symlink_to(disk / "raftfs")
        with LocalCluster(nodes=1, dir=tmp_path / "cluster", reserve_bytes=SMALL_RESERVE_BYTES) as cluster:
            with cluster.client() as fs:
                fs.write(f"/{name}", small)
                fs.write("/large", large)
                secret = fs.admin.tokens.create("app", ["reader:/"], s3=True)
                fs.admin.cluster.set_settings({"encrypted_storage": 1})
                assert fs.admin.cluster.status().node.encryption_problem is None
            (data / "elsewhere").symlink_to(root)
            assert find_encryption_problem(data) == f"{data}/elsewhere uses neither fscrypt nor dm-crypt"
            (data / "elsewhere").unlink()
            cluster.stop("n1")
            (disk / "plain").write_bytes(b"an unencrypted file")
            run("sync", "--file-system", disk)
            image = (tmp_path / "disk-0.img").read_bytes()
            assert b"an unencrypted file" in image
            assert b"confidential" not in image
            assert secret.encode() not in image

            run("fscrypt", "lock", "--quiet", disk / "raftfs")
            with pytest.raises(ClusterError, match="Required key not available"):
                cluster.start("n1")
            run_recipe("fscrypt unlock", names)
            cluster.start("n1")
            with cluster.client() as fs:
                assert (fs.read(f"/{name}"), fs.read("/large")) == (small, large)


@pytest.mark.deep
def test_btrfs_compresses_chunks_and_grows_by_a_disk(tmp_path: Path) -> None:
    data = tmp_path / "cluster" / "n1" / "data"
    numbers = random.Random(1)
    log = b"".join(b"%d GET /index.html 200 a browser's long name\n" % numbers.randrange(999) for _ in range(500_000))
    with loop_devices(tmp_path, 3, data, "mkfs.btrfs") as devices:
        names = {**dict(zip(("/dev/sdb", "/dev/sdc", "/dev/sdd"), devices, strict=True)), "/var/lib/raftfs": data}
        run_recipe("mkfs.btrfs", names)
        assert find_encryption_problem(data) == f"{data} uses neither fscrypt nor dm-crypt"
        with (data / "direct").open("wb") as file, mmap.mmap(-1, MIB) as aligned, memoryview(aligned) as view:
            assert not try_write_direct(file.fileno(), view), "older kernels would not compress the chunks"
        with (
            LocalCluster(nodes=1, dir=tmp_path / "cluster", reserve_bytes=SMALL_RESERVE_BYTES) as cluster,
            cluster.client() as fs,
        ):
            fs.write("/first", b"")
            run("sync", "--file-system", data)
            before = shutil.disk_usage(data)
            fs.write("/access.log", log)
            run("sync", "--file-system", data)
            assert shutil.disk_usage(data).used - before.used < len(log) / 4

            run_recipe("btrfs device add", names)
            assert shutil.disk_usage(data).total == before.total + DISK_BYTES
            assert fs.read("/access.log") == log


@pytest.mark.deep
def test_member_gets_a_chunk_disk_loses_each_disk_and_returns_to_one(tmp_path: Path) -> None:
    data = tmp_path / "cluster" / "n1" / "data"
    chunks = data / "chunks"
    content = os.urandom(MIB)

    def check_replica_and_stop() -> None:
        fs.admin.cluster.wait()
        assert [file.read_bytes() for file in chunks.glob("??/*")] == [content]
        cluster.stop("n1")

    with (
        loop_devices(tmp_path, 2, chunks, "mkfs.ext4") as devices,
        LocalCluster(nodes=3, dir=tmp_path / "cluster", reserve_bytes=SMALL_RESERVE_BYTES) as cluster,
        cluster.client(deadline_s=60) as fs,
    ):
        for device in devices:
            run("mkfs.ext4", "-q", device)
        names = {
            "/dev/sdb": devices[0],
            "/dev/sdc": devices[1],
            "/mnt/chunks": tmp_path / "new",
            "/var/lib/raftfs": data,
        }
        fs.write("/large", content)
        check_replica_and_stop()

        run_recipe("mount --mkdir /dev/sdb /mnt", names)
        assert any(chunks.glob("??/*"))
        cluster.start("n1")
        check_replica_and_stop()

        run("umount", chunks)
        with pytest.raises(ClusterError, match="chunk disk is not mounted"):
            cluster.start("n1")
        run_recipe("mount /dev/sdc", names)
        cluster.start("n1")
        check_replica_and_stop()

        run("rm", "-r", *(path for path in data.iterdir() if path != chunks))
        cluster.start("n1", wait=False)
        wait_until("the new pairing", (data / "chunk-disk.json").exists)
        replaced = run_raftfs(cluster, "cluster", "replace", "n1")
        assert replaced.returncode == 0, replaced.stderr
        check_replica_and_stop()

        run_recipe("cp -aT", names)
        cluster.start("n1")
        assert not (data / "chunk-disk.json").exists()
        check_replica_and_stop()
