"""Two machines that work on the same files see each other's changes, and no data is lost or mixed."""

import mmap
import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest

from tests.interfaces.mount.conftest import SharedDirectory, wait_for_kernel_cache_expiry
from tests.interfaces.mount.model_checking.single_mount import fallocate

pytestmark = pytest.mark.cluster

ROUNDS = 10


def run_concurrently(*calls: Callable[[], object]) -> list[object]:
    """Return each call's result, or the OSError that it raised."""

    def result_or_error(call: Callable[[], object]) -> object:
        try:
            return call()
        except OSError as error:
            return error

    with ThreadPoolExecutor(len(calls)) as pool:
        return list(pool.map(result_or_error, calls))


def append(path: Path, line: str) -> None:
    with path.open("a") as file:
        file.write(line)


def test_concurrent_creates_without_o_excl_all_succeed(place: SharedDirectory) -> None:
    for number in range(ROUNDS):
        files = [folder / f"{number}" for folder in (place.here, place.there)] * 2
        assert run_concurrently(*(partial(append, file, "x") for file in files)) == [None] * 4
        assert files[0].read_text() == "xxxx"


def test_open_log_follows_a_remote_rotation(place: SharedDirectory) -> None:
    with (place.here / "log").open("a") as log:
        for number in range(ROUNDS):
            log.write(f"{number}\n")
            log.flush()
            (place.there / "log").rename(place.there / f"log.{number}")
            (place.there / "log").write_text("new\n")
            log.write("behind\n")
            log.flush()
            os.fsync(log.fileno())
            assert (place.there / f"log.{number}").read_text().endswith(f"{number}\nbehind\n")
            assert (place.there / "log").read_text() == "new\n"
            (place.there / f"log.{number}").replace(place.there / "log")


def test_working_directory_follows_a_remote_rename(place: SharedDirectory) -> None:
    (place.here / "a" / "deep").mkdir(parents=True)
    before = os.getcwd()
    try:
        os.chdir(place.here / "a" / "deep")
        with open("file", "w") as file:
            file.write("first ")
            (place.there / "new").mkdir()
            (place.there / "a").rename(place.there / "new" / "b")
            file.write("second")
        assert (place.there / "new" / "b" / "deep" / "file").read_text() == "first second"
        while not (place.here / "new" / "b" / "deep").exists():
            pass
        Path("other").write_text("x")
        assert sorted(os.listdir(place.there / "new" / "b" / "deep")) == ["file", "other"]
    finally:
        os.chdir(before)


def create_nonempty_directory(folder: Path) -> None:
    folder.mkdir()
    (folder / "only copy").touch()


def test_rename_never_replaces_a_concurrently_filled_directory(place: SharedDirectory) -> None:
    for number in range(ROUNDS):
        source, target = place.there / f"source-{number}", place.there / f"{number}"
        source.mkdir()
        filled, _ = run_concurrently(
            partial(create_nonempty_directory, place.here / target.name), partial(os.rename, source, target)
        )
        assert filled is not None or (target / "only copy").exists()


def test_concurrent_overwrites_have_a_result_that_a_local_disk_could_have(place: SharedDirectory) -> None:
    """Each writer truncates when it opens the file. If both do so before either writes, the short write can land on top
    of the long one."""
    (place.here / "file").write_bytes(b"old" * 100)
    contents = [b"long" * 50_000, b"short"]
    for _ in range(ROUNDS):
        run_concurrently(
            lambda: (place.here / "file").write_bytes(contents[0]),
            lambda: (place.there / "file").write_bytes(contents[1]),
        )
        assert (place.here / "file").read_bytes() in (*contents, b"short" + contents[0][5:])
        assert (place.there / "file").read_bytes() == (place.here / "file").read_bytes()


@pytest.mark.parametrize("how", ["rename", "other door"])
def test_open_writer_is_detached_by_a_rename_and_rebased_by_a_put(place: SharedDirectory, how: str) -> None:
    (place.here / "file").write_bytes(b"old bytes")
    with (place.here / "file").open("r+b") as file:
        file.write(b"OLD")
        if how == "rename":
            (place.there / "new").write_bytes(b"new bytes")
            (place.there / "new").rename(place.there / "file")
        else:
            place.fs.write(f"{place.path}/file", b"new bytes")
    expected = b"new bytes" if how == "rename" else b"OLD bytes"  # saved later, on top of the same file
    assert (place.there / "file").read_bytes() == expected


def test_open_readers_see_remote_in_place_changes(place: SharedDirectory) -> None:
    size = 300_000
    (place.here / "file").write_bytes(b"\0" * size)
    with (place.there / "file").open("rb", buffering=0) as reader:
        for value in range(1, ROUNDS):
            with (place.here / "file").open("r+b") as file:
                file.write(bytes([value]) * size)
            (place.there / "file").open("rb").close()  # revalidates the file
            assert set(os.pread(reader.fileno(), size, 0)) == {value}


def punch_hole(file: int) -> None:
    fallocate(file, 1 | 2, 4096, 4096)


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (lambda file: os.ftruncate(file, 20_000), b"a" * 12_288 + b"\0" * 7712),
        (lambda file: os.ftruncate(file, 5), b"a" * 5),
        (punch_hole, b"a" * 4096 + b"\0" * 4096 + b"a" * 4096),
        (lambda file: os.pwrite(file, b"X", 10), b"a" * 10 + b"X" + b"a" * 12_277),
    ],
    ids=["longer", "shorter", "hole", "byte"],
)
@pytest.mark.parametrize("other", ["mode", "times", "append"])
def test_unsaved_changes_survive_remote_changes(
    place: SharedDirectory, change: Callable[[int], object], expected: bytes, other: str
) -> None:
    path, same = place.here / "file", place.there / "file"
    path.write_bytes(b"a" * 12_288)
    file = os.open(path, os.O_RDWR)
    change(file)
    if other == "append":
        append(same, "b" * 100)
        if len(expected) > 12_288:  # the length is kept, and so is the other machine's data
            expected = (b"a" * 12_288 + b"b" * 100).ljust(len(expected), b"\0")
        elif len(expected) == 12_288:
            expected += b"b" * 100
    elif other == "mode":
        same.chmod(0o600)
    else:
        os.utime(same, (1, 2))
    os.close(file)
    assert path.read_bytes() == same.read_bytes() == expected


def test_concurrent_writes_to_different_pages_are_merged(place: SharedDirectory) -> None:
    """Neither kernel may continue to use its cached copy of the page that the other one changed."""
    (place.here / "file").write_bytes(b"." * 12_288)
    for number in range(40):
        mark = b"%06d" % number
        files = [os.open(folder / "file", os.O_RDWR) for folder in (place.here, place.there)]
        for file, start in zip(files, (8192, 0), strict=True):
            os.pread(file, 12_288, 0)
            os.pwrite(file, mark, start)
        assert run_concurrently(*(partial(os.close, file) for file in files)) == [None, None]
        for folder in (place.here, place.there):
            found = (folder / "file").read_bytes()
            assert (found[:6], found[8192:8198]) == (mark, mark), number


@pytest.mark.deep
def test_truncate_right_after_close_sets_the_length(place: SharedDirectory) -> None:
    for number in range(40):
        path = place.here / f"{number}"
        os.close(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL))
        os.truncate(path, 1_234_567)
        assert path.stat().st_size == (place.there / f"{number}").stat().st_size == 1_234_567


@pytest.mark.deep
def test_rename_during_a_remote_chmod_loses_no_writes(place: SharedDirectory) -> None:
    """A failed request for the old name must not affect the file under its new name."""
    (place.here / "0").write_bytes(b"")
    written = b""
    for number in range(60):
        with (place.here / f"{number}").open("ab", buffering=0) as file:
            file.write(b"x")
            run_concurrently(
                partial((place.there / f"{number}").chmod, 0o600 + number % 2 * 0o40),
                partial(os.rename, place.here / f"{number}", place.here / f"{number + 1}"),
            )
            file.write(b"y")
        written += b"xy"
        assert (place.there / f"{number + 1}").read_bytes() == written


@pytest.mark.sample(1)
@pytest.mark.parametrize("how", ["removed", "replaced"])
def test_open_succeeds_while_the_name_is_repeatedly_deleted_or_replaced(place: SharedDirectory, how: str) -> None:
    """As with a lock file, each open finds a complete file or creates one."""
    changing = 2

    def change(folder: Path) -> None:
        nonlocal changing
        try:
            for number in range(25):
                if how == "removed":
                    (folder / "file").unlink(missing_ok=True)
                else:
                    new = folder / f"new-{folder.parent.name}"
                    new.write_text(f"{number} " * 2000)
                    new.replace(folder / "file")
        finally:
            changing -= 1

    def open_repeatedly(folder: Path) -> None:
        while changing:
            with (folder / "file").open("a+") as file:
                file.seek(0)
                assert len(set(file.read().split())) <= 1

    calls = [partial(work, folder) for work in (change, open_repeatedly) for folder in (place.here, place.there)]
    assert run_concurrently(*calls) == [None] * 4


def test_deleted_file_can_be_reopened_through_proc(place: SharedDirectory) -> None:
    (place.here / "file").write_text("text")
    with (place.here / "file").open() as file:
        (place.there / "file").unlink()
        assert Path(f"/proc/self/fd/{file.fileno()}").read_text() == "text"


def test_attributes_of_a_remotely_deleted_open_file_can_be_changed(place: SharedDirectory) -> None:
    with (place.here / "file").open("w+") as file:
        (place.there / "file").unlink()
        os.fchmod(file.fileno(), 0o600)
        os.truncate(file.fileno(), 10)
        os.utime(file.fileno(), (1, 1))
        found = os.fstat(file.fileno())
        assert (found.st_mode & 0o777, found.st_size, found.st_mtime) == (0o600, 10, 1)
    wait_for_kernel_cache_expiry()
    assert not (place.here / "file").exists()


@pytest.mark.deep
def test_files_in_a_just_renamed_directory_can_be_read_and_written(place: SharedDirectory) -> None:
    for number in range(2 * ROUNDS):
        (place.here / f"old-{number}").mkdir()
        (place.here / f"old-{number}" / "file").write_text("text")
        assert (place.there / f"old-{number}" / "file").read_text() == "text"
        (place.here / f"old-{number}").rename(place.here / f"new-{number}")
        with (place.there / f"new-{number}" / "file").open("r+") as file:
            assert file.read() == "text"
            file.write(" and more")
        assert (place.here / f"new-{number}" / "file").read_text() == "text and more"


def test_file_can_be_written_right_after_a_remote_rename(place: SharedDirectory) -> None:
    """Programs that opened the file before the rename can write it too."""
    for number in range(2 * ROUNDS):
        old, new = f"old-{number}", f"new-{number}"
        (place.here / old).write_text("text")
        with (place.there / old).open("a+") as before:
            assert before.read() == ""
            (place.here / old).rename(place.here / new)
            with (place.there / new).open("r+") as file:
                file.write("TEXT")
            before.write("." * (number % 2))
        assert (place.here / new).read_text() == "TEXT" + "." * (number % 2)


def test_append_is_saved_atomically(place: SharedDirectory) -> None:
    """The kernel splits the append at a page boundary, and may block on the source data between the two parts."""
    for number in range(ROUNDS):
        name, record = f"log-{number}", os.urandom(5000)
        place.fs.write(f"{place.path}/{name}", b"x" * 1000)
        place.fs.write(f"{place.path}/source", b"x" * 1000 + record)  # its pages are read on demand
        with (
            (place.there / "source").open("rb") as source,
            (place.here / name).open("ab", buffering=0) as file,
            mmap.mmap(source.fileno(), 0, access=mmap.ACCESS_READ) as mapped,
            ThreadPoolExecutor(1) as pool,
        ):
            mapped.madvise(mmap.MADV_RANDOM)
            assert mapped[0] == ord("x")
            writing = pool.submit(lambda: os.write(file.fileno(), memoryview(mapped)[1000:]))
            while not writing.done():
                os.close(os.dup(file.fileno()))  # triggers a save
            assert writing.result() == 5000
        assert (place.there / name).read_bytes() == b"x" * 1000 + record
        assert {version.size for version in place.fs.history.list(f"{place.path}/{name}").versions} <= {1000, 6000}
