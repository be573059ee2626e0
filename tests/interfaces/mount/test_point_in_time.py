"""Point-in-time mounts."""

import errno
import time
from datetime import datetime
from pathlib import Path

import pytest

from raftfs import Client
from tests.interfaces.mount.conftest import MountProcess


def test_point_in_time_mount_is_read_only_and_ignores_later_changes(store: Client, tmp_path: Path) -> None:
    store.write("/past/sub/changed", b"old", parents=True)
    store.write("/past/gone", bytes(3_000_000))
    time.sleep(0.05)
    then = datetime.now().isoformat()
    time.sleep(0.05)
    mounts = [MountProcess(tmp_path / "at", f"{store.options.endpoints[0]}:/past", "--at", then)]
    revision = str(store.history.revision_at(then))
    mounts.append(MountProcess(tmp_path / "revision", f"{store.options.endpoints[0]}:/past", "--revision", revision))
    assert (tmp_path / "at" / "sub" / "changed").read_bytes() == b"old"
    store.write("/past/sub/changed", b"newer")
    store.remove("/past/gone")
    store.write("/past/made", b"")
    time.sleep(1.1)  # an ordinary mount would have seen the changes by now
    for mounted in mounts:
        top = mounted.directory
        assert sorted(path.relative_to(top).as_posix() for path in top.rglob("*")) == ["gone", "sub", "sub/changed"]
        assert (top / "sub" / "changed").read_bytes() == b"old"
        assert (top / "gone").read_bytes() == bytes(3_000_000)
        for change in ((top / "new").touch, (top / "gone").unlink, lambda top=top: (top / "gone").write_text("")):
            with pytest.raises(OSError) as rejected:
                change()
            assert rejected.value.errno == errno.EROFS
        assert mounted.stop() == 0
