"""Directory operations through a mount."""

from __future__ import annotations

import errno
import os
import shutil
import stat

import pytest

from tests.mount.conftest import Place, let_kept_end


def test_what_comes_and_goes_is_seen_elsewhere_at_once(place: Place) -> None:
    for _ in range(10):
        (place.here / "folder").mkdir()
        assert (place.there / "folder").is_dir()
        (place.there / "folder" / "file").touch()
        assert os.listdir(place.here / "folder") == ["file"]
        shutil.rmtree(place.there / "folder")
        let_kept_end()
        assert not (place.here / "folder").exists()


def test_many_names(place: Place) -> None:
    names = {f"{number:05}" for number in range(1500)}
    for first in range(0, 1500, 500):
        with place.fs.transaction() as asked:
            for name in sorted(names)[first : first + 500]:
                asked.write(f"{place.path}/{name}", b"x")
    found = list(os.scandir(place.here))
    assert {entry.name for entry in found} == names
    assert all(entry.stat().st_size == 1 for entry in found[:100])
    place.fs.remove(place.path, recursive=True)
    let_kept_end()
    assert not place.there.exists()


def test_renaming(place: Place) -> None:
    (place.here / "a" / "deep").mkdir(parents=True)
    (place.here / "a" / "deep" / "file").write_text("x")
    (place.here / "b").mkdir()
    (place.here / "a").rename(place.here / "b")  # over an empty directory
    assert (place.there / "b" / "deep" / "file").read_text() == "x"
    (place.here / "c").mkdir()
    with pytest.raises(OSError) as refused:
        (place.here / "c").rename(place.here / "b")
    assert refused.value.errno in (errno.ENOTEMPTY, errno.EEXIST)
    with pytest.raises(OSError) as refused:
        (place.here / "b").rename(place.here / "b" / "deep" / "below")
    assert refused.value.errno == errno.EINVAL


def test_removing(place: Place) -> None:
    (place.here / "a").mkdir()
    (place.there / "a" / "file").touch()
    with pytest.raises(OSError) as refused:
        (place.here / "a").rmdir()
    assert refused.value.errno == errno.ENOTEMPTY
    with pytest.raises(IsADirectoryError):
        (place.here / "a").unlink()
    with pytest.raises(NotADirectoryError):
        (place.here / "a" / "file").rmdir()


def test_a_directory_hands_on_its_group(place: Place) -> None:
    if os.getuid() != 0:
        pytest.skip("only root may give a directory to another group")
    (place.here / "shared").mkdir()
    os.chown(place.here / "shared", -1, 1234)
    (place.here / "shared").chmod(0o2775)
    (place.there / "shared" / "below").mkdir()
    seen = (place.here / "shared" / "below").stat()
    assert (seen.st_gid, bool(seen.st_mode & stat.S_ISGID)) == (1234, True)


def test_time_of_a_directory(place: Place) -> None:
    before = place.there.stat().st_mtime_ns
    (place.here / "file").touch()
    assert place.here.stat().st_mtime_ns > before
    (place.here / "file").unlink()
    os.utime(place.here, ns=(1, 2_000_000_000))
    let_kept_end()
    assert place.there.stat().st_mtime_ns == 2_000_000_000
