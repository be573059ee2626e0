"""A mount that stays up while its store is restored to an earlier state."""

from __future__ import annotations

import errno
import os
import shutil
import signal
from pathlib import Path

import pytest

from raftfs import LocalCluster
from raftfs.mount.unsaved import unsaved_in
from raftfs.versions import FORMAT_VERSION
from tests.mount.conftest import Mounted, check_can_mount

pytestmark = pytest.mark.cluster


def test_a_mount_neither_reads_nor_writes_after_a_rollback(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    check_can_mount()
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    with LocalCluster(nodes=1) as cluster, cluster.client() as fs:
        while fs.cluster_status().format != FORMAT_VERSION:
            pass
        fs.write("/before", b"")
        mounted = Mounted(tmp_path / "mount", cluster.url)
        try:
            cluster.stop("n1")
            shutil.copytree(cluster.data_dir("n1"), tmp_path / "copy")
            cluster.start("n1")
            revisions = [fs.write(f"/{name}", b"lost history").revision for name in ("read", "written")]
            assert (mounted.directory / "read").read_bytes() == b"lost history", "a restart is no rollback"
            file = os.open(mounted.directory / "written", os.O_WRONLY)
            os.write(file, b"unsaved data")
            mounted.process.send_signal(signal.SIGSTOP)

            cluster.stop("n1")
            shutil.rmtree(cluster.data_dir("n1"))
            shutil.copytree(tmp_path / "copy", cluster.data_dir("n1"))
            cluster.start("n1")
            assert [fs.write(f"/{name}", b"new history!").revision for name in ("read", "written")] == revisions

            mounted.process.send_signal(signal.SIGCONT)
            for call in (lambda: os.close(file), (mounted.directory / "read").read_bytes):
                with pytest.raises(OSError) as rejected:
                    call()
                assert rejected.value.errno == errno.ESTALE
        finally:
            mounted.process.send_signal(signal.SIGCONT)
            assert mounted.end() == 0
        assert fs.read("/written") == b"new history!"
        kept = [(one.path, one.file.read_bytes()) for one in unsaved_in(tmp_path / "state/raftfs/unsaved")]
        assert kept == [("/written", b"unsaved data")]
