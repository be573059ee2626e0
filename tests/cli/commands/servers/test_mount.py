"""The options of ``raftfs mount``, which are checked before anything is mounted."""

from pathlib import Path

import pytest

from raftfs_cli.terminal import exit_codes
from tests.cli.conftest import Raftfs
from tests.interfaces.mount.conftest import skip_unless_mountable

pytestmark = pytest.mark.cluster


@pytest.mark.sample(1)
@pytest.mark.parametrize("umask", ["9", "028"])
def test_umask_that_is_not_octal_is_a_usage_error(raftfs: Raftfs, tmp_path: Path, umask: str) -> None:
    done = raftfs("mount", "-o", f"umask={umask}", str(tmp_path))
    assert done.code == exit_codes.USAGE
    assert f"-o umask={umask}: the value must be an octal number" in done.err


def test_uid_that_does_not_fit_32_bits_is_a_usage_error(raftfs: Raftfs, tmp_path: Path) -> None:
    done = raftfs("mount", "-o", "uid=4294967296", str(tmp_path / "missing"))
    assert done.code == exit_codes.USAGE
    assert "-o uid=4294967296: the value must be at most 4294967294" in done.err


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("cache_size=1G", "needs a directory"),
        ("cache_dir={tmp}/cache,cache_size=lots", "is not a size"),
        ("cache_dir={tmp}/cache,cache_size=10", "at least 16 MiB"),
        ("cache_dir={tmp}/mount/cache", "outside the mount point"),
        ("cache_dir=/dev/null/cache", "Not a directory"),
    ],
)
def test_unusable_disk_cache_is_a_usage_error(raftfs: Raftfs, tmp_path: Path, options: str, message: str) -> None:
    skip_unless_mountable()
    done = raftfs("mount", "--foreground", "-o", options.format(tmp=tmp_path), str(tmp_path / "mount"))
    assert done.code == exit_codes.USAGE
    assert message in done.err
