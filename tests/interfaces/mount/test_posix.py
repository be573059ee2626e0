"""POSIX conformance: the same system calls run on a mount and on a local file system, as root and as other users, and
must produce the same results, errors and final state."""

import ctypes
import errno
import os
import shutil
import stat
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from tests.interfaces.mount.conftest import SharedDirectory
from tests.interfaces.mount.system_calls import ADA, BOB, CREATE_BY_KIND, as_user, create_file, libc, portable_stat
from tests.support.stages import quick_first

NOW, OMIT = (1 << 30) - 1, (1 << 30) - 2  # UTIME_NOW and UTIME_OMIT of utimensat
OVERLONG_NAME = "x" * 256

pytestmark = [pytest.mark.cluster, pytest.mark.skipif(os.getuid() != 0, reason="only root may act for others")]


KINDS_WITH_MODES = [kind for kind in CREATE_BY_KIND if kind != "symlink"]


def remove(path: str) -> None:
    if stat.S_ISDIR(os.lstat(path).st_mode):
        os.rmdir(path)
    else:
        os.unlink(path)


def open_and_close(path: str, flags: int) -> None:
    os.close(os.open(path, flags, 0o644))


def write(path: str, data: bytes, flags: int = 0) -> None:
    descriptor = os.open(path, os.O_WRONLY | flags)
    os.write(descriptor, data)
    os.close(descriptor)


def set_times(path: str, *times: int) -> None:
    """Call ``utimensat`` with the seconds and nanoseconds of atime and mtime."""
    if libc.utimensat(-100, path.encode(), (ctypes.c_long * 4)(*times), 0):
        raise OSError(ctypes.get_errno(), path)


def atime_and_mtime(path: str) -> tuple[int, int]:
    seen = os.stat(path)
    return seen.st_atime_ns, seen.st_mtime_ns


@contextmanager
def with_umask(mask: int) -> Iterator[None]:
    before = os.umask(mask)
    try:
        yield
    finally:
        os.umask(before)


class CallRecorder:
    """Makes system calls, and records their ``results``."""

    def __init__(self) -> None:
        self.results: list[tuple[Any, ...]] = []

    def __call__(self, function: Callable[..., Any], *arguments: Any, **options: Any) -> None:
        self.results.append((function.__name__, *arguments, _result_or_errno(function, *arguments, **options)))

    def track_times(self, names: str, function: Callable[..., Any], *arguments: Any, **options: Any) -> None:
        """Record a call, and which of these files' timestamps it changes: (m)time and (c)time."""
        before = [_mtime_and_ctime(name) for name in names.split()]
        time.sleep(0.012)  # file system clocks are coarse
        result = _result_or_errno(function, *arguments, **options)
        changed = {
            name: "".join(kind for kind, old, new in zip("mc", one, _mtime_and_ctime(name), strict=False) if old != new)
            for name, one in zip(names.split(), before, strict=True)
        }
        self.results.append((function.__name__, *arguments, result, changed))


def _result_or_errno(function: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
    try:
        return function(*arguments, **options)
    except OSError as error:
        return errno.errorcode[error.errno or 0]


def _mtime_and_ctime(name: str) -> tuple[int, ...]:
    with suppress(OSError):
        seen = os.lstat(name)
        return seen.st_mtime_ns, seen.st_ctime_ns
    return ()


@pytest.fixture(
    params=[pytest.param("place", id="default"), pytest.param("late_place", id="writeback", marks=pytest.mark.deep)]
)
def compare(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Callable[..., None]]:
    """Run a scenario on each file system, and compare the results."""
    place: SharedDirectory = request.getfixturevalue(request.param)
    before = os.getcwd()

    def run(scenario: Callable[..., None], *arguments: Any) -> None:
        results = []
        for folder in (tmp_path, place.here):
            folder.chmod(0o777)
            os.chdir(folder)  # other users cannot traverse the parent directories
            calls = CallRecorder()
            scenario(calls, *arguments)
            results.append(calls.results)
        assert results[1] == results[0]

    yield run
    os.chdir(before)


@pytest.mark.parametrize("kind", CREATE_BY_KIND)
def test_create_and_delete_match_a_local_disk(compare: Callable[..., None], kind: str) -> None:
    def scenario(do: CallRecorder) -> None:
        do.track_times(".", CREATE_BY_KIND[kind], "a")
        do(portable_stat, "a")
        do.track_times(". a", CREATE_BY_KIND[kind], "a")
        do.track_times(".", os.rename, "a", "b")
        for name in "ab":
            do(portable_stat, name)
        do(os.rmdir if kind != "directory" else os.unlink, "b")
        do.track_times(".", remove, "b")
        do(remove, "b")
        for mask in (0, 0o77, 0o70, 0o501):
            with with_umask(mask):
                do(CREATE_BY_KIND[kind], "c")
                do(portable_stat, "c")
                do(remove, "c")
        for mode in (0o777, 0o2777):
            os.chown(".", 7, 8)
            os.chmod(".", mode)
            with as_user(ADA, BOB):
                do(CREATE_BY_KIND[kind], "c")
                do(portable_stat, "c")
                do(remove, "c")

    compare(scenario)


@pytest.mark.parametrize("kind", KINDS_WITH_MODES)
def test_chmod_matches_a_local_disk(compare: Callable[..., None], kind: str) -> None:
    def scenario(do: CallRecorder) -> None:
        CREATE_BY_KIND[kind]("a")
        for mode in (0o111, 0o7777, 0o1777, 0o1777):
            do.track_times("a .", os.chmod, "a", mode)
            do(portable_stat, "a")
        with as_user(ADA, ADA):
            do.track_times("a", os.chmod, "a", 0o600)
        os.chown("a", ADA, ADA)
        for groups in ((ADA,), (BOB,), (BOB, ADA)):
            with as_user(ADA, *groups):
                do(os.chmod, "a", 0o3755)
                do(portable_stat, "a")

    compare(scenario)


@pytest.mark.parametrize("kind", CREATE_BY_KIND)
def test_chown_matches_a_local_disk(compare: Callable[..., None], kind: str) -> None:
    def scenario(do: CallRecorder) -> None:
        CREATE_BY_KIND[kind]("a")
        do.track_times("a .", os.lchown, "a", 123, 456)
        do(portable_stat, "a")
        os.symlink("a", "link")
        for uid, *groups in ((ADA, ADA, BOB), (BOB, BOB)):
            for new in ((ADA, BOB), (-1, ADA), (-1, -1), (-1, 999), (BOB, -1), (0, 0)):
                os.lchown("a", ADA, ADA)
                if kind != "symlink":
                    os.chmod("a", 0o6555 if uid == ADA else 0o555)
                with as_user(uid, *groups):
                    do(os.lchown, "a", *new)
                    do(portable_stat, "a")
                    if kind != "symlink":
                        do(os.chown, "link", *new)
                do(portable_stat, "a")
                do(portable_stat, "link")

    compare(scenario)


@pytest.mark.parametrize("mode", [0o4777, 0o2777, 0o6777, 0o644])
def test_writes_clear_set_id_bits_as_on_a_local_disk(compare: Callable[..., None], mode: int) -> None:
    def scenario(do: CallRecorder) -> None:
        create_file("a")
        for uid in (ADA, 0):
            for how in (
                lambda: write("a", b"abc"),
                lambda: write("a", b"abc", os.O_APPEND),
                lambda: os.truncate("a", 1),
                lambda: open_and_close("a", os.O_WRONLY | os.O_TRUNC),
            ):
                os.chmod("a", mode)
                with as_user(uid, uid):
                    do(how)
                do(portable_stat, "a")

    compare(scenario)


def test_timestamp_updates_match_a_local_disk(compare: Callable[..., None]) -> None:
    def scenario(do: CallRecorder) -> None:
        do.track_times(".", create_file, "a")
        do.track_times("a .", open_and_close, "a", os.O_RDONLY | os.O_CREAT)
        do.track_times("a .", open_and_close, "a", os.O_WRONLY)
        do.track_times("a .", open_and_close, "a", os.O_WRONLY | os.O_TRUNC)  # it is empty, but counts as modified
        do.track_times("a .", write, "a", b"hello")
        do.track_times("a .", write, "a", b"hello", os.O_APPEND)
        for size in (100, 100, -1):
            do.track_times("a", os.truncate, "a", size)
        do.track_times("a .", os.utime, "a", ns=(5, 7))
        do.track_times("a", os.setxattr, "a", "user.note", b"1")
        do.track_times("a", os.removexattr, "a", "user.note")
        os.mkdir("d")
        for call in (
            (os.rename, "a", "d/a"),
            (os.rename, "d/a", "d/b"),
            (os.symlink, "x", "d/s"),
            (os.mkdir, "d/e"),
            (os.mkfifo, "d/f"),
            (os.rmdir, "d"),
            (os.rmdir, "d/e"),
            (os.unlink, "d/f"),
            (os.rename, "d/b", "b"),
            (os.chmod, "d", 0o700),
            (os.rename, "d", "e"),
        ):
            do.track_times(". d", *call)

    compare(scenario)


@pytest.mark.parametrize("kind", KINDS_WITH_MODES)
def test_utimensat_matches_a_local_disk(compare: Callable[..., None], kind: str) -> None:
    def scenario(do: CallRecorder) -> None:
        CREATE_BY_KIND[kind]("a")
        for requested in (
            (1900000000, 0, 1950000000, 5),
            (0, OMIT, 1950000001, 5),
            (19, 1, 0, OMIT),
            (0, OMIT, 0, OMIT),
            (2147483648, 0, 4294967296, 0),
            (-5, 0, -7, 3),
        ):
            do.track_times("a", set_times, "a", *requested)
            do(atime_and_mtime, "a")
        do.track_times("a", set_times, "a", 0, NOW, 0, NOW)
        for mode in (0o644, 0o666):
            os.chmod("a", mode)
            for requested in ((0, NOW, 0, NOW), (5, 0, 5, 0), (0, NOW, 0, OMIT), (0, OMIT, 0, OMIT)):
                with as_user(ADA, ADA):
                    do(set_times, "a", *requested)

    compare(scenario)


@pytest.mark.parametrize("old", CREATE_BY_KIND)
def test_rename_over_every_file_type_matches_a_local_disk(compare: Callable[..., None], old: str) -> None:
    def scenario(do: CallRecorder) -> None:
        for new in CREATE_BY_KIND:
            CREATE_BY_KIND[old]("a")
            CREATE_BY_KIND[new]("b")
            do(os.rename, "a", "b")
            for name in "ab":
                do(portable_stat, name)
                with suppress(OSError):
                    remove(name)
        CREATE_BY_KIND[old]("a")
        os.mkdir("d")
        create_file("d/f")
        for source, target in (
            ("a", "d"),
            ("d", "a"),
            ("d", "d/e"),
            ("d/f", "d"),
            ("d", "."),
            ("none", "d"),
            ("a", "no/b"),
            ("d/f/g", "x"),
            ("a", "d/f/g"),
            ("a", "a"),
            ("a", "d/a"),
        ):
            do(os.rename, source, target)
        do(lambda: sorted(os.listdir("d")))

    compare(scenario)


BAD_PATHS = (
    "", "none/a", "f/a", "f/", "loop", "loop/a", OVERLONG_NAME, f"{OVERLONG_NAME}/a", f"d/{OVERLONG_NAME}", "d", "d/",
    "d/.", "d/..", ".", "f", "none/", "a/" * 2047 + "a", "a/" * 2048, "./" * 2047 + "f", "./" * 2048,
)  # fmt: skip
PATH_CALLS: dict[str, Callable[[str], Any]] = {
    "chmod": lambda path: os.chmod(path, 0o644),
    "chown": lambda path: os.chown(path, 0, 0),
    "lchown": lambda path: os.lchown(path, 0, 0),
    "stat": os.stat,
    "access": lambda path: os.access(path, os.R_OK),
    "readlink": os.readlink,
    "listdir": lambda path: len(os.listdir(path)),
    "mkdir": os.mkdir,
    "mkfifo": os.mkfifo,
    "mknod": lambda path: os.mknod(path, 0o600 | stat.S_IFREG),
    "symlink": lambda path: os.symlink("x", path),
    "truncate": lambda path: os.truncate(path, 3),
    "utime": os.utime,
    "rename from": lambda path: os.rename(path, "new"),
    "rename to": lambda path: os.rename("f", path),
    "rmdir": os.rmdir,
    "unlink": os.unlink,
    **{
        f"open {name}": lambda path, flags=flags: open_and_close(path, flags)
        for name, flags in {
            "to read": os.O_RDONLY,
            "to write": os.O_WRONLY,
            "to truncate": os.O_WRONLY | os.O_TRUNC,
            "to create": os.O_CREAT | os.O_WRONLY,
            "to create alone": os.O_CREAT | os.O_EXCL | os.O_WRONLY,
            "a directory": os.O_DIRECTORY,
            "no link": os.O_NOFOLLOW,
            "a new directory": os.O_CREAT | os.O_DIRECTORY,
        }.items()
    },
}


@pytest.mark.sample(1)
@pytest.mark.parametrize("call", quick_first(4, PATH_CALLS))
def test_invalid_paths_fail_as_on_a_local_disk(compare: Callable[..., None], call: str) -> None:
    def scenario(do: CallRecorder) -> None:
        for path in BAD_PATHS:
            folder = f"{call}-{len(do.results)}"
            os.mkdir(folder)
            os.chdir(folder)
            create_file("f")
            os.mkdir("d")
            create_file("d/f")
            os.symlink("loop", "loop")
            result = _result_or_errno(PATH_CALLS[call], path)
            do.results.append((path, result if isinstance(result, str) else None, sorted(os.listdir("."))))
            os.chdir("..")

    compare(scenario)


@pytest.mark.sample(2)
@pytest.mark.parametrize("kind", CREATE_BY_KIND)
def test_sticky_directories_match_a_local_disk(compare: Callable[..., None], kind: str) -> None:
    def scenario(do: CallRecorder) -> None:
        os.mkdir("s")
        os.chmod("s", 0o1777)
        for owner, above in ((ADA, 0), (BOB, 0), (BOB, ADA), (BOB, BOB)):
            os.chown("s", above, above)
            for call in (lambda: remove("s/a"), lambda: os.rename("s/a", "s/b"), lambda: os.rename("s/new", "s/a")):
                CREATE_BY_KIND[kind]("s/a")
                os.lchown("s/a", owner, owner)
                with as_user(ADA, ADA):
                    do(CREATE_BY_KIND[kind], "s/new")
                    do(call)
                do(lambda: sorted(os.listdir("s")))
                for name in os.listdir("s"):
                    remove(f"s/{name}")

    compare(scenario)


@pytest.mark.sample(3)
@pytest.mark.parametrize("mode", [0o000, 0o400, 0o200, 0o100, 0o700, 0o070, 0o007])
def test_permission_checks_match_a_local_disk(compare: Callable[..., None], mode: int) -> None:
    def scenario(do: CallRecorder) -> None:
        os.mkdir("d")
        create_file("d/f")
        for target, who in product(("d", "d/f"), ((ADA, ADA), (BOB, ADA), (BOB, BOB))):
            for name, usual in (("d", 0o777), ("d/f", 0o666)):
                os.chown(name, ADA, ADA)
                os.chmod(name, mode if name == target else usual)
            with as_user(*who):
                for flags in (os.O_RDONLY, os.O_WRONLY, os.O_RDWR, os.O_TRUNC, os.O_WRONLY | os.O_APPEND):
                    do(open_and_close, "d/f", flags)
                for call in (
                    (os.listdir, "d"),
                    (portable_stat, "d/f"),
                    (os.truncate, "d/f", 0),
                    (os.utime, "d/f"),
                    (create_file, "d/n"),
                    (os.unlink, "d/n"),
                    (os.mkdir, "d/m"),
                    (os.rmdir, "d/m"),
                    (os.symlink, "x", "d/l"),
                    (os.unlink, "d/l"),
                ):
                    do(*call)

    compare(scenario)


def test_descriptor_operations_match_a_local_disk(compare: Callable[..., None]) -> None:
    def scenario(do: CallRecorder) -> None:
        create_file("f")
        write("f", b"hello")
        for flags in (os.O_RDONLY, os.O_WRONLY, os.O_RDWR, os.O_RDWR | os.O_APPEND):
            file = os.open("f", flags)
            for call, *arguments in (
                (os.read, 3),
                (os.write, b"x"),
                (os.pwrite, b"p", 0),
                (os.pread, 100, 0),
                (os.ftruncate, 4),
                (os.lseek, 0, os.SEEK_END),
                (os.lseek, -1, os.SEEK_SET),
                (os.write, b"end"),
                (os.pread, 100, 0),
                (os.ftruncate, -1),
                (os.posix_fallocate, 0, 100),
                (os.posix_fallocate, 0, 0),
            ):
                do.results.append((flags, call.__name__, _result_or_errno(call, file, *arguments)))
            os.close(file)
            do(portable_stat, "f")

    compare(scenario)


def test_unlinked_open_files_match_a_local_disk(compare: Callable[..., None]) -> None:
    def scenario(do: CallRecorder) -> None:
        create_file("f")
        file = os.open("f", os.O_RDWR)
        os.unlink("f")
        for call, *arguments in (
            (os.write, b"abc"),
            (os.pread, 9, 0),
            (os.ftruncate, 1),
            (os.fchmod, 0o600),
            (os.fchown, 5, 5),
            (os.fsync,),
            (portable_stat,),
            (os.utime,),
        ):
            do.results.append((call.__name__, _result_or_errno(call, file, *arguments)))
        os.close(file)
        os.mkdir("d")
        folder = os.open("d", os.O_RDONLY)
        os.rmdir("d")
        do.results.append(("listdir", _result_or_errno(os.listdir, folder)))
        do.results.append(("mkdir", _result_or_errno(lambda: os.mkdir("x", dir_fd=folder))))
        do.results.append(("open", _result_or_errno(lambda: os.open("x", os.O_CREAT, dir_fd=folder))))
        os.close(folder)

    compare(scenario)


def test_running_executable_is_write_protected_as_on_a_local_disk(compare: Callable[..., None]) -> None:
    def scenario(do: CallRecorder) -> None:
        shutil.copy("/bin/cat", "program")
        with subprocess.Popen(["./program"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as running:
            assert running.stdin is not None
            assert running.stdout is not None
            running.stdin.write(b"x")
            running.stdin.flush()
            running.stdout.read(1)  # the program is now running
            for flags in (os.O_WRONLY, os.O_RDWR, os.O_TRUNC, os.O_RDONLY):
                do(open_and_close, "program", flags)
                do(os.path.getsize, "program")  # a rejected open must not have truncated it
            do(os.truncate, "program", 0)
        do(open_and_close, "program", os.O_TRUNC)
        do(os.path.getsize, "program")

    compare(scenario)


def test_size_and_xattr_limits_match_a_local_disk(compare: Callable[..., None]) -> None:
    def scenario(do: CallRecorder) -> None:
        create_file("f")
        do(os.truncate, "f", 10**18)
        do(portable_stat, "f")
        for name, value in (("user.a", b""), ("user.A", b"A"), ("user.large", bytes(70_000)), ("other.a", b"")):
            do(os.setxattr, "f", name, value)
            do(os.getxattr, "f", name)
        do(os.setxattr, "f", "user.a", b"", os.XATTR_CREATE)
        do(os.setxattr, "f", "user.none", b"", os.XATTR_REPLACE)
        do(os.removexattr, "f", "user.none")
        do(lambda: sorted(os.listxattr("f")))
        os.mkfifo("p")
        do(os.setxattr, "p", "user.a", b"")

    compare(scenario)
