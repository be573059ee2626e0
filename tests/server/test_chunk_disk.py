"""Which disk a node accepts at ``chunks/``. A symbolic link stands for the mount."""

import shutil

import pytest

from raftfs.config import NodeConfig
from raftfs.errors import ConfigError
from raftfs.server.chunk_disk import claim_disks
from raftfs.server.chunks import ChunkStore, hash_chunk
from raftfs.server.offline.check import check_files
from raftfs.server.offline.fsck import examine
from raftfs.server.offline.joining import open_joining_node
from raftfs.server.offline.recovery import survivor
from tests.support.host_resources import MIB, fill_disk
from tests.support.small_disks import small_disk


def attach(data_dir, disk, name="n1", members=3):
    data_dir.mkdir(exist_ok=True)
    disk.mkdir(exist_ok=True)
    (data_dir / "chunks").unlink(missing_ok=True)
    (data_dir / "chunks").symlink_to(disk)
    listed = [{"id": f"n{n}", "peer": f"127.0.0.1:741{n}", "url": f"http://127.0.0.1:740{n}"} for n in (1, 2, 3)]
    return NodeConfig(id=name, cluster_id="c", data_dir=data_dir, members=listed[:members], insecure=True)


@pytest.mark.parametrize(
    "use",
    [
        claim_disks,
        check_files,
        lambda config: examine(config.data_dir),
        lambda config: survivor(config.data_dir).__enter__(),
        lambda config: open_joining_node(config.data_dir).__enter__(),
    ],
)
def test_nothing_uses_an_empty_mount_point(tmp_path, use):
    claim_disks(attach(tmp_path / "data", tmp_path / "disk"))
    with pytest.raises(ConfigError, match="chunk disk is not mounted"):
        use(attach(tmp_path / "data", tmp_path / "empty"))
    assert not any((tmp_path / "empty").iterdir())


def test_dangling_link_is_rejected_at_the_first_start(tmp_path):
    config = attach(tmp_path / "data", tmp_path / "disk")
    (tmp_path / "disk").rmdir()
    with pytest.raises(ConfigError, match="not mounted"):
        claim_disks(config)


def test_disk_of_a_namesake_in_another_cluster_is_rejected(tmp_path):
    claim_disks(attach(tmp_path / "a", tmp_path / "disk-a"))
    claim_disks(attach(tmp_path / "b", tmp_path / "disk-b"))
    with pytest.raises(ConfigError, match="not this node's current chunk disk"):
        claim_disks(attach(tmp_path / "a", tmp_path / "disk-b"))


def test_only_the_replacement_of_its_member_takes_over_a_disk(tmp_path):
    claim_disks(attach(tmp_path / "old", tmp_path / "disk"))
    with pytest.raises(ConfigError, match="belongs to member 'n1'"):
        claim_disks(attach(tmp_path / "new", tmp_path / "disk", "n2"))
    with pytest.raises(ConfigError, match="no metadata"):
        claim_disks(attach(tmp_path / "new", tmp_path / "disk", members=1))
    claim_disks(attach(tmp_path / "new", tmp_path / "disk"))


def test_single_disk_needs_no_label(tmp_path):
    claim_disks(config := attach(tmp_path / "data", tmp_path / "disk"))
    chunks = config.data_dir / "chunks"
    chunks.unlink()
    (tmp_path / "disk").rename(chunks)
    claim_disks(config)
    shutil.rmtree(chunks)
    claim_disks(config)


@pytest.mark.cluster
def test_full_disk_is_labeled_at_a_later_start(tmp_path):
    config = attach(tmp_path / "data", tmp_path / "disk")
    with small_disk(tmp_path / "disk", MIB):
        ballast = fill_disk(tmp_path / "disk")
        claim_disks(config)
        ballast.unlink()
        claim_disks(config)
    with pytest.raises(ConfigError, match="not mounted"):
        claim_disks(config)


@pytest.mark.cluster
def test_replica_is_restored_from_the_metadata_disk(tmp_path):
    digest = hash_chunk(b"data")
    aside = tmp_path / "damaged-1" / digest.hex()
    aside.parent.mkdir()
    aside.write_bytes(b"data")
    (tmp_path / "chunks").mkdir()
    with small_disk(tmp_path / "chunks", MIB):
        store = ChunkStore(tmp_path / "chunks")
        assert store.try_restore_replica(digest)
        assert store.get(digest) == b"data"
    assert not aside.exists()
