"""File operations through a mount: data that was closed or synced is immediately readable on every machine."""

import errno
import mmap
import os
import stat
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.interfaces.mount.conftest import SharedDirectory, wait_for_kernel_cache_expiry
from tests.interfaces.mount.system_calls import copy_file_range

LARGE_DATA = os.urandom(5_000_000)


def test_closed_file_is_immediately_readable_on_other_mounts(place: SharedDirectory) -> None:
    for number in range(20):
        (place.here / "file").write_bytes(b"%d" % number * 100)
        assert (place.there / "file").read_bytes() == b"%d" % number * 100
        (place.there / "file").write_bytes(b"back")
        assert (place.here / "file").read_bytes() == b"back"
    assert place.fs.read(f"{place.path}/file") == b"back"


def test_synced_data_is_visible_to_open_readers(place: SharedDirectory) -> None:
    with (place.here / "log").open("wb") as written, (place.there / "log").open("rb") as read:
        for number in range(5):
            written.write(b"line %d\n" % number)
            written.flush()
            os.fsync(written.fileno())
            assert (place.there / "log").read_bytes().endswith(b"line %d\n" % number)
        assert read.read().count(b"\n") == 5


def test_random_writes_to_a_large_file_are_saved(place: SharedDirectory) -> None:
    expected = bytearray(LARGE_DATA)
    (place.here / "large").write_bytes(LARGE_DATA)
    with (place.there / "large").open("r+b") as file:
        for at in (4_999_990, 0, 1_000_000, 999_990):
            file.seek(at)
            file.write(b"0123456789")
            expected[at : at + 10] = b"0123456789"
        file.seek(999_995)
        assert file.read(10) == expected[999_995:1_000_005]
    assert (place.here / "large").read_bytes() == expected
    assert place.fs.read(f"{place.path}/large") == expected


def test_truncate_and_seek_create_zero_filled_holes(place: SharedDirectory) -> None:
    (place.here / "file").write_bytes(b"0123456789")
    os.truncate(place.here / "file", 4)
    assert (place.there / "file").read_bytes() == b"0123"
    os.truncate(place.there / "file", 6)
    assert (place.here / "file").read_bytes() == b"0123\0\0"
    with (place.here / "file").open("r+b") as file:
        file.seek(5_000_000)
        file.write(b"end")
    assert (place.there / "file").read_bytes() == b"0123" + bytes(4_999_996) + b"end"


def test_o_excl_create_succeeds_on_only_one_mount(place: SharedDirectory) -> None:
    def create(folder: object) -> bool:
        try:
            os.close(os.open(f"{folder}/lock", os.O_CREAT | os.O_EXCL))
        except FileExistsError:
            return False
        return True

    with ThreadPoolExecutor(8) as pool:
        for _ in range(5):
            assert sum(pool.map(create, [place.here, place.there] * 4)) == 1
            (place.here / "lock").unlink()


def test_concurrent_appends_lose_no_line(place: SharedDirectory) -> None:
    (place.here / "log").touch()

    def append(number: int) -> None:
        folder = (place.here, place.there)[number % 2]
        for line in range(10):
            with (folder / "log").open("a") as file:
                file.write(f"{number} {line}\n")

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(append, range(4)))
    lines = (place.there / "log").read_text().splitlines()
    assert sorted(lines) == sorted(f"{number} {line}" for number in range(4) for line in range(10))


@pytest.mark.parametrize("how", ["wb", "r+b"])
def test_write_removes_outdated_s3_checksums(place: SharedDirectory, how: str) -> None:
    """Only the checksums for S3 clients are removed; all other metadata stays."""
    place.fs.write(f"{place.path}/file", b"aaaa\n", metadata={"s3:sums": "5 etag", "colour": "red"})
    with (place.here / "file").open(how) as file:
        file.write(b"cccc\n")
    metadata = place.fs.stat(f"{place.path}/file").metadata
    assert metadata["colour"] == "red"
    assert "s3:sums" not in metadata


def test_open_file_stays_usable_after_it_is_replaced_or_deleted(place: SharedDirectory) -> None:
    (place.here / "file").write_bytes(b"old")
    with (place.here / "file").open("rb") as mine, (place.there / "file").open("rb") as other:
        (place.here / "new").write_bytes(b"new bytes")
        (place.here / "new").rename(place.here / "file")
        assert (place.there / "file").read_bytes() == b"new bytes"
        assert (mine.read(), other.read()) == (b"old", b"old")
    with (place.there / "file").open("r+b") as file:
        (place.there / "file").unlink()
        wait_for_kernel_cache_expiry()
        assert not (place.here / "file").exists()
        file.write(b"NEW")
        file.seek(0)
        assert file.read() == b"NEW bytes"
        assert os.fstat(file.fileno()).st_nlink == 0
    assert os.listdir(place.here) == []


def test_open_file_follows_a_remote_rename(place: SharedDirectory) -> None:
    (place.here / "folder").mkdir()
    with (place.there / "file").open("wb") as file:
        file.write(b"first ")
        file.flush()
        os.fsync(file.fileno())
        (place.here / "file").rename(place.here / "folder" / "moved")
        while not (place.there / "folder" / "moved").exists():
            pass
        file.write(b"second")
    assert (place.here / "folder" / "moved").read_bytes() == b"first second"


def test_modes_owners_and_times_are_visible_on_other_mounts(place: SharedDirectory) -> None:
    file = place.here / "tool"
    file.write_bytes(b"#!/bin/sh\necho works\n")
    file.chmod(0o750)
    os.utime(file, ns=(1_000_000_001, 1_234_567_890_123_456_789))
    seen = (place.there / "tool").stat()
    assert (stat.S_IMODE(seen.st_mode), seen.st_uid, seen.st_gid) == (0o750, os.getuid(), os.getgid())
    assert (seen.st_atime_ns, seen.st_mtime_ns) == (1_000_000_001, 1_234_567_890_123_456_789)
    with file.open("ab") as open_file:
        open_file.write(b"exit\n")
    wait_for_kernel_cache_expiry()
    assert (place.there / "tool").stat().st_mtime_ns > seen.st_mtime_ns
    assert stat.S_IMODE((place.there / "tool").stat().st_mode) == 0o750
    assert place.fs.stat(f"{place.path}/tool").metadata["mode"] == "0100750"


def test_invalid_owner_mode_and_time_metadata_is_ignored(place: SharedDirectory) -> None:
    """Clients can write arbitrary values into a file's metadata."""
    metadata = {"uid": "9999999999", "gid": "4294967295", "mode": "9999999999", "rdev": "9999999999", "mtime": "soon"}
    place.fs.write(f"{place.path}/file", b"bytes", metadata=metadata)
    assert os.listdir(place.here) == ["file"]
    seen = (place.here / "file").stat()
    assert (seen.st_uid, seen.st_gid, seen.st_size) == (os.getuid(), os.getgid(), 5)


def test_symlinks_and_fifos_work_but_hard_links_are_rejected(place: SharedDirectory) -> None:
    (place.here / "file").write_bytes(b"bytes")
    (place.here / "link").symlink_to("file")
    (place.here / "broken").symlink_to("/nothing/here")
    assert os.readlink(place.there / "broken") == "/nothing/here"
    assert (place.there / "link").read_bytes() == b"bytes"
    os.mkfifo(place.here / "pipe")
    assert stat.S_ISFIFO((place.there / "pipe").stat().st_mode)
    assert {entry.name: entry.is_symlink() for entry in os.scandir(place.there)} == {
        "file": False,
        "link": True,
        "broken": True,
        "pipe": False,
    }
    with pytest.raises(PermissionError):
        os.link(place.here / "file", place.here / "second")


def test_extended_attributes_map_to_metadata(place: SharedDirectory) -> None:
    place.fs.write(f"{place.path}/file", b"", metadata={"owner": "Ada"})
    file = place.here / "file"
    assert os.getxattr(file, "user.owner") == b"Ada"
    os.setxattr(file, "user.sum", b"\xff\0")
    assert os.getxattr(place.there / "file", "user.sum") == b"\xff\0"
    assert sorted(os.listxattr(file)) == ["user.owner", "user.sum"]
    os.removexattr(file, "user.sum")
    wait_for_kernel_cache_expiry()
    with pytest.raises(OSError) as rejected:
        os.getxattr(place.there / "file", "user.sum")
    assert rejected.value.errno == errno.ENODATA


def test_mmap_reads_and_writes_a_large_file(place: SharedDirectory) -> None:
    (place.here / "large").write_bytes(LARGE_DATA)
    with (place.there / "large").open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        assert mapped[4_000_000:4_000_100] == LARGE_DATA[4_000_000:4_000_100]
        mapped[100:103] = b"abc"
        mapped.flush()
    assert (place.here / "large").read_bytes()[98:105] == LARGE_DATA[98:100] + b"abc" + LARGE_DATA[103:105]


def test_unusual_names_work_and_overlong_names_are_rejected(place: SharedDirectory) -> None:
    names = ["a b", "ä", "a\u0308", "%41", "#?&", "'\"", "\\", "-rf", "名前", "\U0001f600", "x" * 255, "a\nb"]
    for name in names:
        (place.here / name).write_text(name)
    assert sorted(os.listdir(place.there)) == sorted(names)
    assert [(place.there / name).read_text() for name in names] == names
    with pytest.raises(OSError) as rejected:
        (place.here / ("x" * 256)).touch()
    assert rejected.value.errno == errno.ENAMETOOLONG


def test_statvfs_reports_free_space_and_the_name_limit(place: SharedDirectory) -> None:
    found = os.statvfs(place.here)
    assert 0 < found.f_bavail <= found.f_blocks
    assert found.f_namemax == 255


def test_copy_file_range_into_an_unlinked_file_works(place: SharedDirectory) -> None:
    data = os.urandom(9_000_000)
    (place.here / "source").write_bytes(data)
    with (place.here / "source").open("rb") as source, (place.here / "removed").open("w+b") as target:
        (place.here / "removed").unlink()
        done = 0
        while done < len(data):
            done += copy_file_range(source.fileno(), target.fileno(), len(data) - done, done, done)
        assert target.read() == data
        os.ftruncate(target.fileno(), 5)
        assert os.pread(target.fileno(), 10, 0) == data[:5]
