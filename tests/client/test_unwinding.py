"""A file that is closed while an exception unwinds is discarded, whoever closes it, and the exception continues."""

import asyncio
import codecs
import contextlib
import copy
import dataclasses
import gc
import gzip
import io
import weakref
import zipfile
from collections.abc import Callable, Generator, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import fsspec
import pytest
from django.core.files import File

from raftfs import AsyncClient, Client
from raftfs.django import Storage

Opener = Callable[[], Any]


@dataclasses.dataclass(frozen=True)
class FrozenError(Exception):
    pass


class Witness:
    """A local variable that shows whether its frame is alive."""


@pytest.fixture
def path(blocking: Client, folder: str) -> str:
    return blocking.write(f"{folder}/f", b"old", parents=True).path


@pytest.fixture(params=["client", "fsspec", "django"])
def open_file(request: pytest.FixtureRequest, blocking: Client, server_url: str, path: str) -> Iterator[Opener]:
    if request.param == "client":
        yield lambda: blocking.open(path, "wb")
    elif request.param == "fsspec":
        yield lambda: fsspec.filesystem("raftfs", endpoints=server_url).open(path, "wb")
    else:
        storage = Storage(endpoints=server_url)
        with storage.client:
            yield lambda: storage.open(path, "wb")


@pytest.fixture
def no_cycle_collection() -> Iterator[None]:
    gc.disable()
    yield
    gc.enable()


def continues(error: BaseException) -> pytest.RaisesExc[BaseException]:
    """Expect that exactly this object leaves the block."""
    return pytest.RaisesExc(type(error), check=lambda raised: raised is error)


def fail_in_text_wrapper(file: Any, error: BaseException) -> None:
    with io.TextIOWrapper(file, "utf-8") as text:
        text.write("half")
        raise error


def fail_in_codec(file: Any, error: BaseException) -> None:
    with codecs.getwriter("utf-16")(file) as text:
        text.write("half")
        raise error


def fail_in_gzip(file: Any, error: BaseException) -> None:
    with contextlib.closing(file), gzip.open(file, "wt") as text:
        text.write("half")
        raise error


def fail_in_zip(file: Any, error: BaseException) -> None:
    with contextlib.closing(file), zipfile.ZipFile(file, "w") as archive:
        archive.writestr("first", "half")
        raise error


def fail_in_django_file(file: Any, error: BaseException) -> None:
    with File(file) as wrapper:
        wrapper.write(b"half")
        raise error


def fail_in_exit_stack(file: Any, error: BaseException) -> None:
    stack = contextlib.ExitStack()
    try:
        stack.enter_context(file).write(b"half")
        raise error
    finally:
        stack.close()  # it tells the file that the block has succeeded


def fail_before_finally(file: Any, error: BaseException) -> None:
    try:
        file.write(b"half")
        raise error
    finally:
        file.close()


@pytest.mark.parametrize(
    "fail",
    [
        fail_in_text_wrapper,
        fail_in_codec,
        fail_in_gzip,
        fail_in_zip,
        fail_in_django_file,
        fail_in_exit_stack,
        fail_before_finally,
    ],
)
def test_every_wrapper_discards(
    open_file: Opener, blocking: Client, path: str, fail: Callable[[Any, BaseException], None]
) -> None:
    file = open_file()
    error = KeyError()
    with continues(error):
        fail(file, error)
    assert file.closed
    file.close()
    assert blocking.read(path) == b"old"
    (note,) = error.__notes__
    assert note.startswith(f"{path} was discarded")


@pytest.mark.parametrize("kind", [KeyboardInterrupt, SystemExit, FrozenError])
def test_every_kind_of_exception_continues(
    open_file: Opener, blocking: Client, path: str, kind: type[BaseException]
) -> None:
    error = kind()
    with continues(error):
        fail_in_text_wrapper(open_file(), error)
    assert blocking.read(path) == b"old"


@pytest.mark.parametrize("compression", [None, "gzip", "bz2", "xz", "zstd", "zip"])
@pytest.mark.parametrize("mode", ["w", "wb"])
def test_fsspec_open(blocking: Client, server_url: str, path: str, mode: str, compression: str | None) -> None:
    error = KeyError()
    with continues(error), fsspec.open(f"raftfs://{path}", mode, compression, endpoints=server_url) as file:
        file.write("half" if mode == "w" else b"half")
        raise error
    assert blocking.read(path) == b"old"


def test_fsspec_open_files(blocking: Client, server_url: str, folder: str) -> None:
    error = KeyError()
    with continues(error), fsspec.open_files(f"raftfs://{folder}/*", "w", num=3, endpoints=server_url) as files:
        for file in files:
            file.write("half")
        raise error
    assert list(blocking.list(folder)) == []


@pytest.mark.parametrize("wrapper", ["blockcache", "dir"])
def test_fsspec_wrappers(blocking: Client, server_url: str, path: str, tmp_path: Path, wrapper: str) -> None:
    options = {"cache_storage": str(tmp_path)} if wrapper == "blockcache" else {"path": "/"}
    fs = fsspec.filesystem(wrapper, fs=fsspec.filesystem("raftfs", endpoints=server_url), **options)
    error = KeyError()
    with continues(error), fsspec.core.OpenFile(fs, path, "w") as file:
        file.write("half")
        raise error
    assert blocking.read(path) == b"old"


def test_fsspec_transaction_commits_only_whole_files(blocking: Client, server_url: str, folder: str, path: str) -> None:
    fs = fsspec.filesystem("raftfs", endpoints=server_url)
    with fs.transaction:
        with contextlib.suppress(KeyError):
            fail_in_text_wrapper(fs.open(path, "wb"), KeyError())
        with fsspec.core.OpenFile(fs, f"{folder}/whole", "w") as file:
            file.write("whole")
    assert blocking.read(path) == b"old"
    assert blocking.read(f"{folder}/whole") == b"whole"


def test_file_that_is_written_wholly_in_a_handler_commits(open_file: Opener, blocking: Client, path: str) -> None:
    def write(text: str) -> None:
        with io.TextIOWrapper(open_file(), "utf-8") as file:
            with contextlib.suppress(ZeroDivisionError):
                raise ZeroDivisionError
            file.write(text)
        assert blocking.read(path) == text.encode()

    error = KeyError()
    with continues(error), contextlib.ExitStack() as stack:
        stack.callback(write, "exit")
        try:
            raise error
        except KeyError:
            write("except")
            raise
        finally:
            write("finally")
    assert not hasattr(error, "__notes__")


def test_file_that_is_opened_in_an_inner_handler_commits(open_file: Opener, blocking: Client, path: str) -> None:
    try:
        raise KeyError
    except KeyError:
        try:
            raise ZeroDivisionError
        except ZeroDivisionError:
            file = open_file()
        file.close()
    assert blocking.read(path) == b""


@pytest.mark.parametrize(
    "next_error", [lambda _: KeyError(), copy.copy, lambda error: error], ids=["new", "copy", "same"]
)
def test_failure_in_a_handler_discards(
    open_file: Opener, blocking: Client, path: str, next_error: Callable[[KeyError], KeyError]
) -> None:
    try:
        raise KeyError
    except KeyError as error:
        file = open_file()
        with pytest.raises(KeyError):
            fail_in_text_wrapper(file, next_error(error))
    assert blocking.read(path) == b"old"


def test_exception_at_the_address_of_an_earlier_one_discards(open_file: Opener, blocking: Client, path: str) -> None:
    files: list[Any] = []
    for _ in range(10):  # a retry loop raises at the same instruction, and Python reuses the freed memory
        with contextlib.suppress(KeyError):
            try:
                raise KeyError
            except KeyError:
                if files:
                    files.pop().close()
                files.append(open_file())
    assert blocking.read(path) == b"old"


def test_deliberate_close_in_a_handler_is_reported(
    open_file: Opener, blocking: Client, path: str, caplog: pytest.LogCaptureFixture
) -> None:
    file = open_file()
    try:
        raise KeyError
    except KeyError as error:
        with continues(error):
            file.close()
        file.close()
    assert caplog.messages == [f"{path} was discarded, because it was closed while KeyError was being handled"]
    assert blocking.read(path) == b"old"


def test_exception_continues_if_the_client_is_closed_first(blocking: Client, path: str) -> None:
    error = KeyError()
    with continues(error), contextlib.closing(blocking.open(path, "wb")), blocking:
        raise error


def test_closed_generator_discards_and_reports(
    open_file: Opener, blocking: Client, path: str, capsys: pytest.CaptureFixture[str]
) -> None:
    def write_lines() -> Generator[None]:
        with contextlib.closing(open_file()) as file:
            for line in b"a\n", b"b\n":
                file.write(line)
                yield

    lines = write_lines()
    next(lines)
    lines.close()
    assert f"{path} was discarded, because it was closed while GeneratorExit" in capsys.readouterr().err
    assert blocking.read(path) == b"old"
    list(write_lines())
    assert blocking.read(path) == b"a\nb\n"


def test_only_the_closing_thread_counts(open_file: Opener, blocking: Client, path: str) -> None:
    with ThreadPoolExecutor(1) as pool:
        error = KeyError()
        assert pool.submit(fail_before_finally, open_file(), error).exception() is error
        assert blocking.read(path) == b"old"
        try:
            raise KeyError
        except KeyError:
            pool.submit(open_file().close).result()
    assert blocking.read(path) == b""


def test_committed_and_read_files_are_unaffected(blocking: Client, server_url: str, path: str) -> None:
    for fs in blocking, fsspec.filesystem("raftfs", endpoints=server_url):
        written = fs.open(path, "wb")
        written.close()
        read = fs.open(path, "rb")
        try:
            raise KeyError
        except KeyError:
            written.close()
            read.close()
        assert read.closed


@pytest.mark.usefixtures("no_cycle_collection")
def test_no_frame_stays_alive(open_file: Opener) -> None:
    witnesses = weakref.WeakSet[Witness]()

    def fail() -> None:
        witness = Witness()
        witnesses.add(witness)
        raise KeyError

    try:
        fail()
    except KeyError:
        file = open_file()
    assert not witnesses
    try:
        try:
            fail()
        finally:
            file.close()
    except KeyError:
        assert witnesses
    assert not witnesses


@pytest.mark.parametrize("wrap", [lambda file: file, io.BufferedWriter], ids=["text", "buffered text"])
def test_dropped_wrapper_commits_nothing(
    blocking: Client, server_url: str, path: str, wrap: Callable[[Any], Any], capsys: pytest.CaptureFixture[str]
) -> None:
    def write_without_closing(file: Any) -> None:
        io.TextIOWrapper(wrap(file), "utf-8").write("new")

    for fs in blocking, fsspec.filesystem("raftfs", endpoints=server_url):
        blocking.write(path, b"old")
        write_without_closing(fs.open(path, "wb"))
        assert f"{path} was never closed" in capsys.readouterr().err
        assert blocking.read(path) == b"old"
        with fs.open(path, "wb") as file:
            write_without_closing(file)
        assert blocking.read(path) == b"new"


@pytest.mark.parametrize("mode", ["w", "wb"])
@pytest.mark.parametrize("run", [lambda call: call, asyncio.shield], ids=["same task", "other task"])
async def test_async_file(fs: AsyncClient, path: str, mode: Any, run: Callable[[Any], Any]) -> None:
    async def write(error: Exception | None) -> None:
        file = await fs.open(path, mode)
        try:
            await file.write("new" if mode == "w" else b"new")
            if error is not None:
                raise error
        finally:
            await run(file.close())

    error = KeyError()
    with continues(error):
        await write(error)
    assert await fs.read(path) == b"old"
    try:
        raise KeyError
    except KeyError:
        await write(None)
    assert await fs.read(path) == b"new"


async def test_cancelled_task_discards(fs: AsyncClient, path: str, caplog: pytest.LogCaptureFixture) -> None:
    file = await fs.open(path, "wb")

    async def write_forever() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            await file.close()

    with pytest.raises(TimeoutError):
        await asyncio.wait_for(asyncio.create_task(write_forever()), 0.01)
    assert f"{path} was discarded" in caplog.text
    await file.close()
    assert await fs.read(path) == b"old"


@pytest.mark.usefixtures("no_cycle_collection")
async def test_async_close_leaves_no_cycle(fs: AsyncClient, path: str) -> None:
    witnesses = weakref.WeakSet[Witness]()

    async def fail() -> None:
        witness = Witness()
        witnesses.add(witness)
        file = await fs.open(path, "wb")
        try:
            raise KeyError
        finally:
            await file.close()

    try:
        await fail()
    except KeyError:
        assert witnesses
    assert not witnesses
