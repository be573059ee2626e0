"""A mount that stays up while its store is restored to an earlier state."""

import errno
import shutil
import signal
import subprocess
import sys
import time
from contextlib import aclosing
from pathlib import Path

import pytest

from raftfs import AsyncClient, LocalCluster
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.copying.portable.configuration_writer import skip_counters
from raftfs.errors import Diverged
from raftfs.interfaces.mount.cache.rollback_detection import VERIFY_INTERVAL_S, RollbackGuardedClient, _now_s
from raftfs.interfaces.mount.content.unsaved_files import list_unsaved
from raftfs.models.configuration import Counters
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.interfaces.mount.conftest import MountProcess, skip_unless_mountable

pytestmark = pytest.mark.cluster

# A separate process: the test's children would close an inherited descriptor, and block on the frozen mount.
WRITER_SCRIPT = """
import errno, os, sys
file = os.open(sys.argv[1], os.O_WRONLY)
os.write(file, b"unsaved data")
print(flush=True)
sys.stdin.read()
try:
    os.close(file)
except OSError as error:
    print(errno.errorcode[error.errno])
"""


def copy_disk(cluster, copy):
    cluster.stop("n1")
    shutil.copytree(cluster.data_dir("n1"), copy)
    cluster.start("n1")


def restore_disk(cluster, copy):
    cluster.stop("n1")
    time.sleep(VERIFY_INTERVAL_S)  # the mount trusts its last check this long; test nodes start faster
    shutil.rmtree(cluster.data_dir("n1"))
    shutil.copytree(copy, cluster.data_dir("n1"))
    cluster.start("n1")


@pytest.mark.deep
@pytest.mark.parametrize("is_watching", [False, True])
async def test_the_loss_of_a_revision_that_the_watch_has_not_reported_is_detected(tmp_path, is_watching):
    with LocalCluster(nodes=1) as cluster, cluster.client() as fs:
        while fs.admin.cluster.status().format != FORMAT_VERSION:
            pass
        before = fs.write("/before", b"").revision
        copy_disk(cluster, tmp_path / "copy")
        fs.stat("/before")
        async with (
            RollbackGuardedClient(endpoints=cluster.url) as store,
            aclosing(store.watch_with_progress("/", before)) as watch,
        ):
            await store.verify_no_rollback()
            if is_watching:
                await anext(watch)
            revision = fs.write("/file", b"lost history").revision
            assert (await store.read_entry("/file")).revision == revision

            restore_disk(cluster, tmp_path / "copy")
            assert fs.write("/file", b"new history!").revision == revision

            with pytest.raises(Diverged):
                await store.write("/file", b"based on lost history", if_match=revision)
        assert fs.read("/file") == b"new history!"


async def test_the_revision_of_a_composition_counts_as_observed(tmp_path):
    async with (
        InProcessCluster(tmp_path, nodes=1) as cluster,
        RollbackGuardedClient(endpoints=cluster.urls[0]) as store,
    ):
        entry = await store.compose("/file", [b"saved"])
        assert store._newest_revision == entry.revision


async def test_a_slow_check_is_repeated_in_the_background_before_it_expires(tmp_path):
    async with (
        InProcessCluster(tmp_path, nodes=1) as cluster,
        RollbackGuardedClient(endpoints=cluster.urls[0]) as store,
    ):
        store._verified_s = aged_s = _now_s() - 0.51 * VERIFY_INTERVAL_S
        await store.verify_no_rollback()
        assert store._verify_task is None

        store._verify_latency_s = VERIFY_INTERVAL_S / 10
        await store.verify_no_rollback()
        assert store._verified_s == aged_s  # the call has not waited
        await store._verify_task
        assert store._verified_s > aged_s


async def test_skipped_revisions_do_not_hide_the_loss_of_an_unverified_one(tmp_path):
    async with (
        InProcessCluster(tmp_path, nodes=1) as cluster,
        AsyncClient(cluster.urls[0]) as fs,
        RollbackGuardedClient(endpoints=cluster.urls[0]) as unaffected,
        RollbackGuardedClient(endpoints=cluster.urls[0]) as ahead,
    ):
        revision = (await fs.write("/file", b"")).revision
        await unaffected.read_entry("/file")
        await ahead.read_entry("/file")
        ahead.note_revision(revision + 1)  # as if from a member that is lost next
        await skip_counters(fs, Counters())

        await unaffected.verify_no_rollback(through_revision=revision + 1)
        with pytest.raises(Diverged):
            await ahead.verify_no_rollback(through_revision=revision + 1)


def test_a_mount_neither_reads_nor_writes_after_a_rollback(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    skip_unless_mountable()
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    with LocalCluster(nodes=1) as cluster, cluster.client() as fs:
        while fs.admin.cluster.status().format != FORMAT_VERSION:
            pass
        fs.write("/before", b"")
        mounted = MountProcess(tmp_path / "mount", cluster.url)
        try:
            copy_disk(cluster, tmp_path / "copy")
            revisions = [fs.write(f"/{name}", b"lost history").revision for name in ("read", "written")]
            assert (mounted.directory / "read").read_bytes() == b"lost history", "a restart is no rollback"
            command = [sys.executable, "-c", WRITER_SCRIPT, str(mounted.directory / "written")]
            writer = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            assert writer.stdout is not None
            assert writer.stdout.readline() == "\n"
            mounted.process.send_signal(signal.SIGSTOP)

            restore_disk(cluster, tmp_path / "copy")
            assert [fs.write(f"/{name}", b"new history!").revision for name in ("read", "written")] == revisions

            mounted.process.send_signal(signal.SIGCONT)
            assert writer.communicate(timeout=60)[0].strip() in ("ESTALE", "EIO")
            with pytest.raises(OSError) as rejected:
                (mounted.directory / "read").read_bytes()
            assert rejected.value.errno == errno.ESTALE
        finally:
            mounted.process.send_signal(signal.SIGCONT)
            assert mounted.stop() == 0
        assert fs.read("/written") == b"new history!"
        copies = [(one.path, one.file.read_bytes()) for one in list_unsaved(tmp_path / "state/raftfs/unsaved")]
        assert copies == [("/written", b"unsaved data")]
