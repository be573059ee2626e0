"""System calls in a directory that was just renamed: by its new path, by a descriptor and as the working directory."""

import os
import socket
from collections.abc import Callable, Iterator
from contextlib import chdir
from pathlib import Path

import pytest

from raftfs import Client
from tests.interfaces.mount.conftest import MountProcess, SharedDirectory

pytestmark = pytest.mark.cluster


def bind_socket(at: Path) -> None:
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(at / "made"))


def assert_missing(at: Path) -> None:
    with pytest.raises(FileNotFoundError):
        (at / "made").stat()


def assert_equal(found: object, expected: object) -> None:
    assert found == expected


# Each call, and the names in the directory afterwards.
CALLS: dict[str, tuple[Callable[[Path], object], set[str]]] = {
    "mkdir": (lambda at: (at / "made").mkdir(), {"file", "made"}),
    "create": (lambda at: (at / "made").write_text("new"), {"file", "made"}),
    "symlink": (lambda at: (at / "made").symlink_to("file"), {"file", "made"}),
    "mkfifo": (lambda at: os.mkfifo(at / "made"), {"file", "made"}),
    "bind": (bind_socket, {"file", "made"}),
    "link": (lambda at: os.link(at / "file", at / "made"), {"file", "made"}),
    "unlink": (lambda at: (at / "file").unlink(), set()),
    "rename": (lambda at: (at / "file").rename(at / "made"), {"made"}),
    "chmod": (lambda at: (at / "file").chmod(0o600), {"file"}),
    "setxattr": (lambda at: os.setxattr(at / "file", "user.colour", b"red"), {"file"}),
    "truncate": (lambda at: os.truncate(at / "file", 1), {"file"}),
    "read": (lambda at: assert_equal((at / "file").read_text(), "old"), {"file"}),
    "list": (lambda at: assert_equal(os.listdir(at), ["file"]), {"file"}),
    "missing": (assert_missing, {"file"}),
}


@pytest.fixture(scope="module", params=["link=copy", pytest.param("link=copy,writeback", marks=pytest.mark.deep)])
def mount(request: pytest.FixtureRequest, store: Client, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    mounted = MountProcess(
        tmp_path_factory.mktemp("renamed") / "mount", store.options.endpoints[0], "-o", request.param
    )
    yield mounted.directory
    assert mounted.stop() == 0


@pytest.mark.parametrize("renamer", ["this mount", "another client", "another client that reuses the name"])
@pytest.mark.parametrize("by", ["new path", "descriptor", "working directory"])
def test_calls_reach_a_just_renamed_directory(place: SharedDirectory, mount: Path, renamer: str, by: str) -> None:
    fs, top = place.fs, mount / place.path[1:]
    for name, (call, names) in CALLS.items():
        old, new = f"{place.path}/{name}", f"{place.path}/{name}-renamed"
        fs.write(f"{old}/file", b"old", parents=True)
        with chdir(top / name):
            descriptor = os.open(".", os.O_PATH)
            for _ in range(2):  # the kernel caches the second result
                (top / name / "file").stat()
            if renamer == "this mount":
                (top / name).rename(top / f"{name}-renamed")
            else:
                with fs.transaction() as transaction:
                    transaction.rename(old, new)
                    if "reuses" in renamer:
                        transaction.write(f"{old}/file", b"other", parents=True)
                        transaction.write(f"{old}/made", b"other")
            ways = {"new path": top / f"{name}-renamed", "descriptor": Path(f"/proc/self/fd/{descriptor}")}
            try:
                call(Path() if name == "bind" else ways.get(by, Path()))  # the path of a socket must be short
            finally:
                os.close(descriptor)
        assert {entry.name for entry in fs.list(new)} == names, name
        if "reuses" in renamer:
            assert [fs.read(f"{old}/{one}") for one in ("file", "made")] == [b"other"] * 2, name
            assert not fs.stat(f"{old}/file").metadata, name
    assert int(fs.stat(f"{place.path}/chmod-renamed/file").metadata["mode"], 8) & 0o777 == 0o600
    assert fs.stat(f"{place.path}/setxattr-renamed/file").metadata["colour"] == "red"
    assert fs.read(f"{place.path}/truncate-renamed/file") == b"o"
    assert fs.read(f"{place.path}/create-renamed/made") == b"new"
