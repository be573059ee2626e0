"""Checks of byte ranges and If-Range that every protocol must pass. ``get`` sends a GET with the given headers."""

import itertools
import threading
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from email.message import Message
from typing import NamedTuple

from raftfs import Client

DIGITS = b"0123456789"


class Fetched(NamedTuple):
    status: int
    headers: Message
    body: bytes


Get = Callable[..., Fetched]


def fetch(url: str, method: str = "GET", **headers: str) -> Fetched:
    """Send a request. In header names, ``_`` stands for ``-``."""
    sent = {name.replace("_", "-"): value for name, value in headers.items()}
    try:
        response = urllib.request.urlopen(urllib.request.Request(url, headers=sent, method=method), timeout=60)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return Fetched(response.status, response.headers, response.read())


@contextmanager
def alternating(*writes: Callable[[], object]) -> Iterator[None]:
    """Call the functions in turn, in a thread, until the block ends."""
    done = threading.Event()

    def run() -> None:
        for write in itertools.cycle(writes):
            if done.is_set():
                return
            write()

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def check_spellings_of_ranges(get: Get) -> None:
    """The file must contain ``DIGITS``."""
    for text in (
        f"bytes=5-{2**63 - 2}",
        f"bytes=5-{2**64}",
        "bytes=5-" + "9" * 4500,
        "bytes=" + "0" * 4500 + "5-",
        "Bytes=5-",
        "bytes= 5-9 ,",
        "bytes=-" + "0" * 30 + "5",
    ):
        found = get(Range=text)
        assert (found.status, found.headers["Content-Range"], found.body) == (206, "bytes 5-9/10", b"56789"), text[:40]
    assert get(Range=f"bytes=-{2**64}").body == DIGITS
    assert get(Range=f"bytes={2**64}-").status == 416
    for text in ("bytes=0-1,5-6", "lines=1-2"):
        found = get(Range=text)
        assert (found.status, found.body) == (200, DIGITS)


def check_conditions_of_ranges(get: Get) -> None:
    """The file must contain ``DIGITS``."""
    headers = get().headers
    etag = headers["ETag"]
    assert get(Range="bytes=5-", If_Range=etag).body == b"56789"
    assert get(Range="bytes=10-", If_Range=etag).status == 416
    for other in ('"other"', f"W/{etag}", "*", f'"other", {etag}', headers["Last-Modified"]):
        for text in ("bytes=5-", "bytes=10-"):
            found = get(Range=text, If_Range=other)
            assert (found.status, found.body) == (200, DIGITS), other
    assert get(Range="bytes=10-", If_Match='"other"').status == 412
    assert get(Range="bytes=10-", If_None_Match=etag).status == 304
    for date in ("Sun, 06 Nov 1994 08:49:37 GMT", "Sunday, 06-Nov-94 08:49:37 GMT", "Sun Nov  6 08:49:37 1994"):
        assert get(If_Unmodified_Since=date).status == 412


def check_resuming_beside_a_writer(get: Get, fs: Client, path: str) -> None:
    numbers = itertools.count()
    fs.write(path, b"-" * 16)
    with alternating(lambda: fs.write(path, b"%08d" % next(numbers) * 2)):
        for _ in range(40):
            first = get()
            rest = get(Range="bytes=8-", If_Range=first.headers["ETag"])
            if rest.status == 206:
                assert rest.body == first.body[8:]
            else:
                assert (rest.status, len(rest.body)) == (200, 16)


def check_resuming_after_a_rename(get: Get, fs: Client, path: str) -> None:
    """A rename keeps a file's ETag, so even the files of one transaction must have different ones."""
    with fs.transaction() as changes:
        changes.write(f"{path}.first", b"first file")
        changes.write(f"{path}.other", b"other data")
    fs.rename(f"{path}.first", path, replace=True)
    etag = get().headers["ETag"]
    assert get(Range="bytes=6-", If_Range=etag).body == b"file"
    fs.rename(f"{path}.other", path, replace=True)
    found = get(Range="bytes=6-", If_Range=etag)
    assert (found.status, found.body) == (200, b"other data")
    assert get(Range="bytes=6-", If_Match=etag).status == 412
    assert get(If_None_Match=etag).body == b"other data"
