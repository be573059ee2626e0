"""``-o link=copy``, tested with the ways in which programs use ``link``."""

import errno
import fcntl
import os
import subprocess
import tarfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from raftfs import Client
from raftfs.testing.processes import raftfs_command
from tests.interfaces.mount.conftest import MountProcess, SharedDirectory
from tests.interfaces.mount.programs import run_program

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def linking(store: Client, tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Path]]:
    folder, (url,) = tmp_path_factory.mktemp("linking"), store.options.endpoints
    both = [
        MountProcess(folder / "a", url, "-o", "link=copy"),
        MountProcess(folder / "b", url, "-o", "link=copy,writeback"),
    ]
    yield [one.directory for one in both]
    assert [one.stop() for one in both] == [0, 0]


@pytest.fixture(params=[0, 1], ids=["plain", "writeback"])
def at(request: pytest.FixtureRequest, place: SharedDirectory, linking: list[Path]) -> SharedDirectory:
    here: Path = linking[request.param] / place.path[1:] / "links"
    here.mkdir()
    return SharedDirectory(here, place.there / "links", place.fs, f"{place.path}/links")


def test_a_link_is_a_durable_and_independent_copy(at: SharedDirectory) -> None:
    source, copy = at.here / "source", at.here / "copy"
    with source.open("wb", buffering=0) as file:
        file.write(b"not synced")
        os.fchmod(file.fileno(), 0o640)
        os.setxattr(file.fileno(), "user.colour", b"red")
        os.utime(file.fileno(), ns=(1, 123_456_789))
        os.link(source, copy)
        assert at.fs.read(f"{at.path}/copy") == b"not synced"
        file.write(b", more")
    found = (at.there / "copy").stat()
    assert (found.st_mode & 0o777, found.st_mtime_ns, found.st_nlink) == (0o640, 123_456_789, 1)
    assert os.getxattr(at.there / "copy", "user.colour") == b"red"
    assert (source.read_bytes(), copy.read_bytes()) == (b"not synced, more", b"not synced")


def test_only_the_callers_first_stat_shows_the_source_inode_number(at: SharedDirectory) -> None:
    source, copy = at.here / "source", at.here / "copy"
    source.write_text("text")
    os.link(source, copy)
    assert len(set(run_program("stat", "--format=%i", source, copy).split())) == 2
    assert [copy.samefile(source), copy.samefile(source)] == [True, False]


def test_link_copies_symlinks_and_fifos(at: SharedDirectory) -> None:
    (at.here / "symlink").symlink_to("nowhere")
    os.mkfifo(at.here / "pipe")
    for name in ("symlink", "pipe"):
        os.link(at.here / name, at.here / f"{name}-2", follow_symlinks=False)
    assert os.readlink(at.there / "symlink-2") == "nowhere"
    assert (at.there / "pipe-2").is_fifo()


def test_only_one_machine_acquires_a_dotlock(place: SharedDirectory, linking: list[Path]) -> None:
    def try_to_lock(number: int, lock: str) -> bool:
        folder = linking[number % 2] / place.path[1:]
        try:
            os.link(folder / f"{number}", folder / lock)
        except FileExistsError:
            return False
        return True

    for number in range(4):
        place.fs.write(f"{place.path}/{number}", b"%d" % number)
    with ThreadPoolExecutor(4) as threads:
        for lock in (f"{index}.lock" for index in range(10)):
            taken = list(threads.map(try_to_lock, range(4), [lock] * 4))
            assert taken.count(True) == 1
            assert place.fs.read(f"{place.path}/{lock}") == b"%d" % taken.index(True)


def test_the_descriptor_of_a_published_temporary_file_stays_valid(at: SharedDirectory) -> None:
    """Dovecot creates and locks its files in this way."""
    with (at.here / "temporary").open("wb", buffering=0) as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        file.write(b"before")
        os.link(at.here / "temporary", at.here / "final")
        (at.here / "temporary").unlink()
        assert os.path.samestat(os.fstat(file.fileno()), (at.here / "final").stat())
        for folder in (at.here, at.there):
            with (folder / "final").open("rb") as other, pytest.raises(BlockingIOError):
                fcntl.flock(other, fcntl.LOCK_EX | fcntl.LOCK_NB)
        file.write(b", after")
    assert os.listdir(at.there) == ["final"]
    assert (at.there / "final").read_bytes() == b"before, after"


def test_deleting_an_open_source_leaves_a_changed_copy_alone(at: SharedDirectory) -> None:
    with (at.here / "temporary").open("wb", buffering=0):
        os.link(at.here / "temporary", at.here / "final")
        at.fs.write(f"{at.path}/final", b"changed")
        (at.here / "temporary").unlink()
    assert os.listdir(at.there) == ["final"]
    assert at.fs.read(f"{at.path}/final") == b"changed"


def test_a_copy_counts_against_the_quota(at: SharedDirectory) -> None:
    (at.here / "source").write_bytes(bytes(600))
    at.fs.admin.quotas.set(at.path.removesuffix("/links"), bytes_max=1000)
    with pytest.raises(OSError) as rejected:
        os.link(at.here / "source", at.here / "copy")
    assert rejected.value.errno == errno.EDQUOT
    assert os.listdir(at.there) == ["source"]


def test_tar_extracts_linked_files(at: SharedDirectory, tmp_path: Path) -> None:
    (tmp_path / "one").write_text("text")
    os.link(tmp_path / "one", tmp_path / "two")
    with tarfile.open(tmp_path / "linked.tar", "w") as archive:
        for name in ("one", "two"):
            archive.add(tmp_path / name, name)
        assert archive.getmember("two").islnk()
    run_program("tar", "-xf", tmp_path / "linked.tar", cwd=at.here)
    assert [(at.there / name).read_text() for name in ("one", "two")] == ["text"] * 2


def test_ssh_keygen_removes_a_host(at: SharedDirectory, tmp_path: Path) -> None:
    run_program("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", tmp_path / "key")
    lines = [f"{host}.example {(tmp_path / 'key.pub').read_text()}" for host in ("one", "two")]
    (at.here / "known_hosts").write_text("".join(lines))
    run_program("ssh-keygen", "-R", "one.example", "-f", at.here / "known_hosts")
    assert (at.there / "known_hosts").read_text() == lines[1]
    assert (at.there / "known_hosts.old").read_text() == "".join(lines)


def test_git_commits_and_clones_with_links(place: SharedDirectory, linking: list[Path]) -> None:
    here = linking[0] / place.path[1:]
    run_program("git", "init", "--quiet", "--template=", "origin", cwd=here)
    (here / "origin" / "file").write_text("text")
    run_program("git", "add", "file", cwd=here / "origin")
    run_program(
        "git", "-c", "user.name=Ada", "-c", "user.email=ada@example.org", "commit", "-qm", "One", cwd=here / "origin"
    )
    run_program("git", "clone", "--quiet", "--local", "--template=", "origin", "clone", cwd=here)
    assert (place.there / "clone" / "file").read_text() == "text"


@pytest.mark.parametrize("option", ["link", "link=hard"])
def test_unknown_value_of_the_link_option_is_rejected(option: str, tmp_path: Path) -> None:
    command = [*raftfs_command(), "mount", "-o", option, str(tmp_path)]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
    assert done.returncode == 2
    assert "link=copy" in done.stderr
