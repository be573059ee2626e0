"""Common programs work on a mount."""

import os
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from tests.interfaces.mount.conftest import SharedDirectory, wait_for_kernel_cache_expiry
from tests.interfaces.mount.programs import create_sample_tree, run_program
from tests.interfaces.mount.system_calls import copy_file_range
from tests.support.repository import ROOT

pytestmark = pytest.mark.cluster

MAIN_SOURCE = '#include <stdio.h>\nint number(void);\nint main(void) { printf("%d\\n", number()); return 0; }\n'
MAKEFILE = """\
OBJECTS = main.o number.o
program: $(OBJECTS)
\tcc -o $@ $^
%.o: %.c
\tcc -c -o $@ $<
"""


@pytest.mark.deep
def test_git_clones_commits_and_checks_out_across_mounts(place: SharedDirectory, tmp_path: Path) -> None:
    source = tmp_path / "source"
    shutil.copytree(ROOT / "raftfs/interfaces/mount", source, ignore=shutil.ignore_patterns("__*"))

    def git(folder: Path, *words: str | Path) -> str:
        return run_program("git", "-c", "user.name=Ada", "-c", "user.email=ada@example.org", *words, cwd=folder)

    git(source, "init", "--quiet")
    git(source, "add", ".")
    git(source, "commit", "--quiet", "--message", "One")
    git(place.here, "clone", "--quiet", source, "clone")
    clone = place.here / "clone"
    assert git(clone, "status", "--short") == ""
    (clone / "new").write_text("new\n")
    git(clone, "add", ".")
    git(clone, "commit", "--quiet", "--message", "Two")
    git(clone, "gc", "--quiet")
    git(place.there / "clone", "fsck", "--strict")
    assert git(place.there / "clone", "status", "--short") == ""
    git(place.there / "clone", "checkout", "--quiet", "-b", "branch", "HEAD~1")
    wait_for_kernel_cache_expiry()
    assert not (clone / "new").exists()
    git(source, "fetch", "--quiet", clone, "master:copy")
    assert git(source, "log", "--format=%s", "copy") == "Two\nOne\n"


def test_make_builds_and_rebuilds_across_mounts(place: SharedDirectory) -> None:
    for name, text in {
        "main.c": MAIN_SOURCE,
        "number.c": "int number(void) { return 42; }\n",
        "Makefile": MAKEFILE,
    }.items():
        (place.here / name).write_text(text)
    run_program("make", cwd=place.here)
    assert run_program(place.there / "program") == "42\n"
    assert "up to date" in run_program("make", "program", cwd=place.there)
    (place.there / "number.c").write_text("int number(void) { return 43; }\n")
    assert "number.c" in run_program("make", cwd=place.here)
    assert run_program(place.there / "program") == "43\n"


def test_rsync_round_trip_preserves_a_tree(place: SharedDirectory, tmp_path: Path) -> None:
    create_sample_tree(tmp_path / "from")
    run_program("rsync", "--archive", f"{tmp_path}/from", f"{place.here}/")
    assert run_program("rsync", "--archive", "--itemize-changes", f"{tmp_path}/from", f"{place.there}/") == ""
    run_program("rsync", "--archive", f"{place.there}/from/", tmp_path / "back")
    assert (
        run_program("rsync", "--archive", "--checksum", "--itemize-changes", f"{tmp_path}/from/", tmp_path / "back")
        == ""
    )


def test_tar_and_cp_preserve_a_tree(place: SharedDirectory, tmp_path: Path) -> None:
    create_sample_tree(tmp_path / "from")
    run_program("tar", "--create", "--file", place.here / "all.tar", "from", cwd=tmp_path)
    run_program("tar", "--extract", "--file", place.there / "all.tar", cwd=place.there)
    run_program("cp", "--archive", place.here / "from", place.here / "copy")
    for name in ("from", "copy"):
        compared = run_program(
            "rsync", "--archive", "--checksum", "--itemize-changes", f"{tmp_path}/from/", f"{place.there}/{name}"
        )
        assert compared == ""
    find = ("find", ".", "-printf", "%P %y %m\\n")
    assert sorted(run_program(*find, cwd=place.there / "copy")) == sorted(run_program(*find, cwd=tmp_path / "from"))
    assert (
        int(run_program("du", "--bytes", "--summarize", place.there / "copy" / "deep" / "er").split()[0]) >= 9_000_000
    )
    run_program("rm", "--recursive", place.here / "from")
    assert sorted(os.listdir(place.there)) == ["all.tar", "copy"]


@pytest.mark.deep
def test_pip_installs_a_package_that_runs_on_another_mount(place: SharedDirectory, tmp_path: Path) -> None:
    wheel = tmp_path / "answer-1.0-py3-none-any.whl"
    with zipfile.ZipFile(wheel, "w") as archive:
        archive.writestr("answer/__init__.py", "VALUE = 42\n")
        archive.writestr("answer/__main__.py", "from answer import VALUE\nprint(VALUE)\n")
        archive.writestr("answer-1.0.dist-info/METADATA", "Metadata-Version: 2.1\nName: answer\nVersion: 1.0\n")
        archive.writestr("answer-1.0.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        archive.writestr("answer-1.0.dist-info/RECORD", "")
    if subprocess.run([sys.executable, "-m", "pip", "--version"], capture_output=True, check=False).returncode:
        pytest.skip("this Python has no pip")
    run_program(sys.executable, "-m", "pip", "install", "--no-index", "--target", place.here / "packages", wheel)
    assert run_program(sys.executable, "-m", "answer", cwd=place.there / "packages") == "42\n"


@pytest.mark.parametrize("how", ["", ":set backupcopy=yes\n", ":set backup\n"])
def test_vim_saves_a_file_and_preserves_its_mode(place: SharedDirectory, how: str) -> None:
    file = place.here / "text"
    file.write_text("one\ntwo\n")
    file.chmod(0o640)
    run_program("vim", "-e", "-s", "-u", "NONE", file, text=f"{how}:%s/two/three/\n:wq\n", cwd=place.here)
    assert (place.there / "text").read_text() == "one\nthree\n"
    assert (place.there / "text").stat().st_mode & 0o777 == 0o640
    assert [name for name in os.listdir(place.there) if name.endswith(".swp")] == []


def test_large_preallocated_file_is_written_sequentially(place: SharedDirectory, tmp_path: Path) -> None:
    """Like a database backup: preallocate, write blocks, and sync at the end."""
    block = os.urandom(1 << 20)
    with (place.here / "segment").open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, 16 << 20)
        for _ in range(100):
            file.write(block)
        file.flush()
        os.fsync(file.fileno())
        assert (place.there / "segment").stat().st_size == 100 << 20
    run_program("cp", place.there / "segment", tmp_path / "segment")
    with (tmp_path / "segment").open("rb") as file:
        assert all(file.read(1 << 20) == block for _ in range(100))


def test_server_side_copy_includes_unsaved_changes(place: SharedDirectory) -> None:
    data = os.urandom(21_000_000)
    (place.here / "file").write_bytes(data)
    with (place.here / "file").open("r+b") as source, (place.here / "copy").open("w+b") as target:
        source.write(b"new")  # not saved yet
        source.flush()
        target.write(b"begin")
        target.flush()
        assert copy_file_range(source.fileno(), target.fileno(), 20_000_000, 0, 5) == 20_000_000
        assert os.pread(target.fileno(), 10, 0) == b"beginnew" + data[3:5]
        os.pwrite(target.fileno(), b"middle", 10_000_000)
    expected = bytearray(b"beginnew" + data[3:20_000_000])
    expected[10_000_000:10_000_006] = b"middle"
    assert (place.there / "copy").read_bytes() == expected
    run_program("cp", place.there / "copy", place.there / "again")
    run_program("cmp", place.here / "copy", place.here / "again")


def test_large_unlinked_file_stays_readable(place: SharedDirectory) -> None:
    """Much of the file has already been uploaded when it is unlinked."""
    with (place.here / "temporary").open("w+b") as file:
        for number in range(80):
            file.write(bytes([number]) * (1 << 20))
        (place.here / "temporary").unlink()
        file.write(b"end")
        file.seek(0)
        assert all(file.read(1 << 20) == bytes([number]) * (1 << 20) for number in range(80))
        assert file.read() == b"end"


def test_sparse_file_of_several_gigabytes_is_saved(place: SharedDirectory) -> None:
    """The zeros are uploaded only once, however large the holes are."""
    with (place.here / "disk").open("wb") as file:
        file.truncate(3 << 30)
        file.seek(2 << 30)
        file.write(b"in the middle")
    assert (place.there / "disk").stat().st_size == 3 << 30
    with (place.there / "disk").open("rb") as file:
        file.seek((2 << 30) - 3)
        assert file.read(19) == b"\0\0\0in the middle\0\0\0"
