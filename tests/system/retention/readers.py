"""Each kind of reader as a generator. It starts to read a directory, pauses at its first ``yield``, and then yields the
data of the files ``0``, ``1``, ... as it has received them."""

import http.client
import io
import subprocess
import zipfile
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import IO, NamedTuple

from raftfs.testing.processes import raftfs_command, raftfs_environment
from tests.support.clusters import WAIT_S_MAX, run_raftfs, wait_until
from tests.support.counting_relay import CountingRelay
from tests.support.host_resources import MIB
from tests.support.http_requests import address_of
from tests.support.processes import background_process
from tests.system.retention.deployment import BUCKET, Site

Reading = Generator[list[bytes] | None]

# More than the buffers and the read-ahead on the way can hold, or a reader would not need the cluster to finish.
_STREAM = (56 * MIB,)
_OPEN_FILES = (24 * MIB, 24 * MIB)
_TREE = (300_000,) * 4  # too large to arrive with a listing
_START_BYTES = 100


class Reader(NamedTuple):
    read: Callable[[Site, str], Reading]
    file_sizes: tuple[int, ...]


def _read_open_files(open_file: Callable[[int], IO[bytes]]) -> Reading:
    with ExitStack() as stack:
        files = [stack.enter_context(open_file(number)) for number in range(len(_OPEN_FILES))]
        for file in files:  # at the end, so that no download stays open and protects the file
            file.seek(-_START_BYTES, io.SEEK_END)
            file.read()
        yield None
        for file in files:
            file.seek(0)
        yield [file.read() for file in files]


def _mount(site: Site, directory: str) -> Reading:
    local = site.mount / directory.lstrip("/")
    return _read_open_files(lambda number: (local / str(number)).open("rb", buffering=0))


def _library(site: Site, directory: str) -> Reading:
    return _read_open_files(lambda number: site.fs.open(f"{directory}/{number}", "rb"))


def _listing(site: Site, directory: str) -> Reading:
    revision = site.fs.revision()
    entries = site.fs.list(directory, page_size=1)
    first = next(entries)
    yield None
    yield [site.fs.read(entry.path, at=revision) for entry in [first, *entries]]


@contextmanager
def _download(url: str, target: str) -> Iterator[http.client.HTTPResponse]:
    with closing(http.client.HTTPConnection(*address_of(url), timeout=WAIT_S_MAX)) as connection:
        connection.request("GET", target)
        with connection.getresponse() as response:
            assert response.status == 200, response.read()
            yield response


def _s3(site: Site, directory: str) -> Reading:
    key = f"{directory}/0".removeprefix(f"/{BUCKET}/")
    with closing(site.s3.get_object(Bucket=BUCKET, Key=key)["Body"]) as body:
        start = body.read(_START_BYTES)
        yield None
        yield [start + body.read()]


def _webdav(site: Site, directory: str) -> Reading:
    with _download(site.webdav_url, f"{directory}/0") as body:
        start = body.read(_START_BYTES)
        yield None
        yield [start + body.read()]


def _zip(site: Site, directory: str) -> Reading:
    with _download(site.cluster.url, f"/v1/archive{directory}") as body:
        start = body.read(_START_BYTES)
        yield None
        with zipfile.ZipFile(io.BytesIO(start + body.read())) as archive:
            yield [archive.read(one) for one in archive.infolist() if not one.is_dir()]


def _run_with_pause(site: Site, directory: str, *arguments: str) -> Reading:
    """Run a command whose request for the second file does not arrive until after the pause."""
    with CountingRelay(site.cluster.url) as relay:
        relay.hold_requests(f"GET /v1/files{directory}/1".encode(), b"GET /v1/export/ranges")  # a backup bundles
        command = [*raftfs_command(), *arguments, "--no-direct", "--timeout", "900"]
        environment = raftfs_environment() | {"RAFTFS_ENDPOINTS": relay.url}
        output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        with background_process(command, env=environment, **output) as process:
            wait_until("the request", lambda: relay.held.is_set() or process.poll() is not None)
            assert relay.held.is_set(), process.communicate()
            yield None
            relay.resume()
            printed, _ = process.communicate(timeout=WAIT_S_MAX)
            assert process.returncode == 0, printed


def _read_local(directory: Path) -> list[bytes]:
    return [path.read_bytes() for path in sorted(directory.iterdir())]


def _read_other_cluster(site: Site, directory: str) -> list[bytes]:
    return [site.other_fs.read(entry.path) for entry in site.other_fs.list(directory)]


def _get(site: Site, directory: str) -> Reading:
    yield from _run_with_pause(site, directory, "get", "-r", directory, str(site.scratch / "get"))
    yield _read_local(site.scratch / "get")


def _sync(site: Site, directory: str) -> Reading:
    yield from _run_with_pause(site, directory, "sync", f"raftfs:{directory}", str(site.scratch / "sync"))
    yield _read_local(site.scratch / "sync")


def _copy(site: Site, directory: str) -> Reading:
    """A copy within one cluster is a single command, which nothing can interrupt."""
    yield from _run_with_pause(site, directory, "sync", f"raftfs:{directory}", f"{site.other.url}:/copy")
    yield _read_other_cluster(site, "/copy")


def _backup(site: Site, directory: str) -> Reading:
    backup = str(site.scratch / "backup")
    yield from _run_with_pause(site, directory, "backup", "create", backup, "--no-secrets")
    restored = run_raftfs(site.other, "backup", "restore", backup, "--path", directory, "--to", "/restored")
    assert restored.returncode == 0, restored.stderr
    yield _read_other_cluster(site, "/restored")


def _standby(site: Site, directory: str) -> Reading:
    """It pauses in its initial copy, and then lags behind a deleted version, which must cost no other versions."""
    command = ("replicate", "run", "--to", site.other.url, directory, "/report", "--once", "--without", "settings")
    reports = [b"first", b"second", b"third"]
    with closing(_run_with_pause(site, directory, *command)) as running:
        yield next(running)
        for report in reports:
            site.fs.write("/report", report)
        next(running, None)
    caught_up = run_raftfs(site.cluster, *command)
    assert caught_up.returncode == 0, caught_up.stderr
    for verb in ("promote", "restore-withheld"):  # the standby hides what the source has deleted permanently
        done = run_raftfs(site.other, "replicate", verb, "--to", site.other.url)
        assert done.returncode == 0, done.stderr

    def read_versions(path: str) -> list[bytes]:
        versions = site.other_fs.history.list(path).versions
        return [site.other_fs.read(path, at=one.at) for one in reversed(versions)]

    assert read_versions("/report") == reports, "versions that the source still has are missing"
    yield [read_versions(f"{directory}/{number}")[0] for number in range(len(_TREE))]


READERS = {
    "mount": Reader(_mount, _OPEN_FILES),
    "library": Reader(_library, _OPEN_FILES),
    "s3": Reader(_s3, _STREAM),
    "webdav": Reader(_webdav, _STREAM),
    "zip": Reader(_zip, _STREAM + _TREE),
    "listing": Reader(_listing, _TREE),
    "get": Reader(_get, _TREE),
    "sync": Reader(_sync, _TREE),
    "copy": Reader(_copy, _TREE),
    "backup": Reader(_backup, _TREE),
    "standby": Reader(_standby, _TREE),
}
