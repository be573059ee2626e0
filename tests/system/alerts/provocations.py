"""The cause of each critical alert, as a context manager. Leaving it applies the remedy that the alert recommends."""

import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from functools import partial
from typing import NamedTuple

from raftfs import Client, LocalCluster, limits
from raftfs.errors import StorageFull, UnknownOutcome
from raftfs.server.chunks import hash_chunk
from raftfs.server.chunks.store import chunk_path
from raftfs.server.state import StateMachine
from raftfs.server.state.machine import STATE_HASH_ENTRIES
from raftfs.testing.processes import raftfs_command, raftfs_environment
from tests.support.clusters import run_cluster, run_raftfs, wait_caught_up, wait_until
from tests.support.corruption import flip_bit_of_marker
from tests.support.host_resources import MIB
from tests.support.ports import free_address
from tests.support.processes import background_process

SMALL_NODE = "n3"
"""The node that can have a small disk."""


class Provocation(NamedTuple):
    cause: Callable[[LocalCluster, Client], AbstractContextManager[None]]
    nodes: int = 3
    needs_small_disk: bool = False


@contextmanager
def _dead_nodes(names: list[str], cluster: LocalCluster, fs: Client) -> Iterator[None]:
    for name in names:
        cluster.kill(name)
    yield
    cluster.up()


@contextmanager
def _lost_chunk(cluster: LocalCluster, fs: Client) -> Iterator[None]:
    data = os.urandom(MIB)
    fs.write("/large", data, ack="all")
    wait_caught_up(cluster)
    with _dead_nodes(cluster.nodes, cluster, fs):  # or they would repair each other
        for node in cluster.nodes:
            chunk_path(cluster.data_dir(node) / "chunks", hash_chunk(data)).unlink()
    fs.admin.cluster.scrub(start=True)
    yield
    fs.write("/large", data)


@contextmanager
def _corrupt_small_file(cluster: LocalCluster, fs: Client) -> Iterator[None]:
    data = os.urandom(4000)
    written = fs.write("/small", data, ack="all")
    wait_caught_up(cluster)
    for node in cluster.nodes:
        (pack,) = (cluster.data_dir(node) / "state.db-packs").glob("*.pack")
        flip_bit_of_marker(pack, data)
    fs.admin.cluster.scrub(start=True)
    yield
    fs.remove("/small")
    fs.history.delete("/small", written.revision)
    fs.admin.cluster.set_settings({"history_age_s": 1})  # or reads in progress would get five minutes to finish


@contextmanager
def _clone(cluster: LocalCluster, fs: Client) -> Iterator[None]:
    with _dead_nodes(["n1"], cluster, fs):
        copy = shutil.copytree(cluster.data_dir("n1"), cluster.dir / "clone")
    fs.admin.cluster.wait()
    settings = (cluster.dir / "n1" / "raftfs.toml").read_text().replace(str(cluster.data_dir("n1")), str(copy))
    config = cluster.dir / "clone.toml"
    config.write_text(f'peer_listen = "{free_address()}"\nclient_listen = "{free_address()}"\n{settings}')
    with background_process([*raftfs_command(), "node", "run", "--config", str(config)], env=raftfs_environment()):
        yield


@contextmanager
def _diverged_states(cluster: LocalCluster, fs: Client) -> Iterator[None]:
    fs.write("/file", b"old")
    wait_caught_up(cluster)
    cluster.stop("n2")
    with closing(StateMachine(cluster.data_dir("n2") / "state.db")) as state:  # as a bug would, with valid checksums
        assert state._db.execute("DELETE FROM dirent WHERE name = 'file'").rowcount == 1
    cluster.start("n2")
    with _dead_nodes(["n3"], cluster, fs):
        for number in range(STATE_HASH_ENTRIES):
            fs.write("/file", b"%d" % number)
        yield


@contextmanager
def _unwritable_chunks(cluster: LocalCluster, fs: Client) -> Iterator[None]:
    chunks = cluster.data_dir("n1") / "chunks"
    aside = chunks.rename(chunks.with_name("aside"))
    chunks.touch()
    fs.write("/large", os.urandom(MIB))
    yield
    chunks.unlink()
    aside.rename(chunks)


@contextmanager
def _full_disk(cluster: LocalCluster, fs: Client) -> Iterator[None]:
    filler = cluster.data_dir(SMALL_NODE) / "other-data"
    with suppress(OSError):
        filler.write_bytes(bytes(shutil.disk_usage(filler.parent).total))
    yield
    filler.unlink()


def _full_witness_disk(cluster: LocalCluster, fs: Client) -> AbstractContextManager[None]:
    fs.admin.cluster.place(copies=2, witness=SMALL_NODE)
    return _full_disk(cluster, fs)


@contextmanager
def _outage_that_fills_the_witness(cluster: LocalCluster, fs: Client) -> Iterator[None]:
    def is_write_rejected() -> bool:
        try:
            with suppress(UnknownOutcome):  # after a leader change, such as the witness's handover
                fs.write("/large", os.urandom(limits.CHUNK_BYTES))
        except StorageFull:
            return True
        return False

    fs.admin.cluster.place(copies=2, witness=SMALL_NODE)
    fs.admin.cluster.wait()
    with _dead_nodes(["n1"], cluster, fs):
        wait_until("the witness to fill up", is_write_rejected)
        yield


@contextmanager
def _rolled_back_source(cluster: LocalCluster, fs: Client) -> Iterator[None]:
    data_dir = cluster.data_dir("n1")
    with run_cluster(cluster.dir.with_name("standby"), nodes=1) as standby:
        replicate = partial(run_raftfs, cluster, "replicate", "run", "--to", standby.url)
        fs.write("/kept", b"kept")
        with _dead_nodes(["n1"], cluster, fs):
            copy = shutil.copytree(data_dir, cluster.dir / "copy")
        fs.write("/lost", b"lost")
        replicate("--once").check_returncode()
        with _dead_nodes(["n1"], cluster, fs):
            shutil.rmtree(data_dir)
            copy.rename(data_dir)
        assert replicate().returncode != 0
        yield
        replicate("--once", "--compare").check_returncode()


PROVOCATIONS = {
    "RaftfsNoLeader": Provocation(partial(_dead_nodes, ["n1", "n2"])),
    "RaftfsQuorumLost": Provocation(partial(_dead_nodes, ["n2", "n3"])),
    "RaftfsNoNodeAnswers": Provocation(partial(_dead_nodes, ["n1", "n2", "n3"])),
    "RaftfsChunksLost": Provocation(_lost_chunk),
    "RaftfsSmallFilesDamaged": Provocation(_corrupt_small_file),
    "RaftfsMemberCloned": Provocation(_clone),
    "RaftfsStatesDiffer": Provocation(_diverged_states),
    "RaftfsStorageFault": Provocation(_unwritable_chunks),
    "RaftfsDiskFull": Provocation(_full_disk, needs_small_disk=True),
    "RaftfsWitnessDiskFull": Provocation(_full_witness_disk, needs_small_disk=True),
    "RaftfsWitnessFull": Provocation(_outage_that_fills_the_witness, needs_small_disk=True),
    "RaftfsSourceLostChanges": Provocation(_rolled_back_source, nodes=1),
}
