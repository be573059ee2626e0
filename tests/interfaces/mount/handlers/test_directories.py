"""Directory operations through a mount."""

import errno
import os
import shutil
import stat

import pytest

from tests.interfaces.mount.conftest import SharedDirectory, wait_for_kernel_cache_expiry


def test_created_and_deleted_entries_are_visible_on_other_mounts(place: SharedDirectory) -> None:
    for _ in range(10):
        (place.here / "folder").mkdir()
        assert (place.there / "folder").is_dir()
        (place.there / "folder" / "file").touch()
        assert os.listdir(place.here / "folder") == ["file"]
        shutil.rmtree(place.there / "folder")
        wait_for_kernel_cache_expiry()
        assert not (place.here / "folder").exists()


def test_listing_of_several_pages_is_complete(place: SharedDirectory) -> None:
    names = {f"{number:05}" for number in range(1500)}
    for first in range(0, 1500, 500):
        with place.fs.transaction() as transaction:
            for name in sorted(names)[first : first + 500]:
                transaction.write(f"{place.path}/{name}", b"x")
    found = list(os.scandir(place.here))
    assert {entry.name for entry in found} == names
    assert all(entry.stat().st_size == 1 for entry in found[:100])
    place.fs.remove(place.path, recursive=True)
    wait_for_kernel_cache_expiry()
    assert not place.there.exists()


def test_directory_rename_replaces_only_an_empty_directory(place: SharedDirectory) -> None:
    (place.here / "a" / "deep").mkdir(parents=True)
    (place.here / "a" / "deep" / "file").write_text("x")
    (place.here / "b").mkdir()
    (place.here / "a").rename(place.here / "b")  # over an empty directory
    assert (place.there / "b" / "deep" / "file").read_text() == "x"
    (place.here / "c").mkdir()
    with pytest.raises(OSError) as rejected:
        (place.here / "c").rename(place.here / "b")
    assert rejected.value.errno in (errno.ENOTEMPTY, errno.EEXIST)
    with pytest.raises(OSError) as rejected:
        (place.here / "b").rename(place.here / "b" / "deep" / "below")
    assert rejected.value.errno == errno.EINVAL


def test_rmdir_and_unlink_reject_nonempty_directories_and_wrong_types(place: SharedDirectory) -> None:
    (place.here / "a").mkdir()
    (place.there / "a" / "file").touch()
    with pytest.raises(OSError) as rejected:
        (place.here / "a").rmdir()
    assert rejected.value.errno == errno.ENOTEMPTY
    with pytest.raises(IsADirectoryError):
        (place.here / "a").unlink()
    with pytest.raises(NotADirectoryError):
        (place.here / "a" / "file").rmdir()


def test_setgid_directory_passes_on_its_group(place: SharedDirectory) -> None:
    if os.getuid() != 0:
        pytest.skip("only root may give a directory to another group")
    (place.here / "shared").mkdir()
    os.chown(place.here / "shared", -1, 1234)
    (place.here / "shared").chmod(0o2775)
    (place.there / "shared" / "below").mkdir()
    seen = (place.here / "shared" / "below").stat()
    assert (seen.st_gid, bool(seen.st_mode & stat.S_ISGID)) == (1234, True)


def test_directory_mtime_follows_name_changes_and_utime(place: SharedDirectory) -> None:
    before = place.there.stat().st_mtime_ns
    (place.here / "file").touch()
    assert place.here.stat().st_mtime_ns > before
    (place.here / "file").unlink()
    os.utime(place.here, ns=(1, 2_000_000_000))
    wait_for_kernel_cache_expiry()
    assert place.there.stat().st_mtime_ns == 2_000_000_000
