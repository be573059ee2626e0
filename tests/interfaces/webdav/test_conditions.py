"""Byte ranges, conditions, and the other headers that decide what a request reads or replaces."""

import itertools
from functools import partial

import pytest

from tests.interfaces.webdav.conftest import LOCK, DavClient, DavCluster
from tests.support import range_checks
from tests.support.range_checks import DIGITS, Get, alternating, fetch


@pytest.fixture
def get(cluster: DavCluster, drive: DavClient, folder: str) -> Get:
    cluster.fs.write(f"{folder}/a", DIGITS)
    return partial(fetch, f"{drive.url}{folder}/a", **drive.headers)


def test_every_spelling_of_a_range_selects_its_bytes(get: Get) -> None:
    range_checks.check_spellings_of_ranges(get)


def test_conditions_take_precedence_over_the_range(get: Get) -> None:
    range_checks.check_conditions_of_ranges(get)


def test_resumed_download_has_the_bytes_of_one_version(get: Get, cluster: DavCluster, folder: str) -> None:
    range_checks.check_resuming_beside_a_writer(get, cluster.fs, f"{folder}/a")
    range_checks.check_resuming_after_a_rename(get, cluster.fs, f"{folder}/a")


def test_malformed_headers_do_not_replace_a_file(cluster: DavCluster, drive: DavClient, folder: str) -> None:
    cluster.fs.write(f"{folder}/source", b"source")
    cluster.fs.write(f"{folder}/target", b"target")
    for method in ("COPY", "MOVE"):
        assert drive(method, f"{folder}/source", Destination=f"{folder}/target", Overwrite="false").status == 400
    assert drive("PUT", f"{folder}/target", b"short", X_Expected_Entity_Length="1e3").status == 400
    assert cluster.fs.read(f"{folder}/target") == b"target"


def test_condition_on_the_destination_is_checked_with_the_copy(
    cluster: DavCluster, drive: DavClient, folder: str
) -> None:
    fs = cluster.fs
    target = f"{folder}/target"
    fs.write(f"{folder}/source", b"source")
    fs.write(target, b"target")
    numbers = itertools.count()
    replaced = {}  # number of a copy → revision of the destination that the client had seen
    with alternating(lambda: fs.write(target, b"%d" % next(numbers))):
        for number in range(40):
            fs.write(f"{folder}/source", b"source", metadata={"copy": str(number)})
            seen = fs.stat(target).revision
            if drive("COPY", f"{folder}/source", Destination=target, If=f'<{target}> (["r{seen}"])').status == 204:
                replaced[str(number)] = seen
    versions = fs.history.list(target, limit=1000).versions
    for newer, older in itertools.pairwise(versions):
        if "copy" in newer.metadata:
            assert older.revision == replaced[newer.metadata["copy"]]


def test_very_long_lock_timeout_gets_the_maximum(drive: DavClient, folder: str) -> None:
    response = drive("LOCK", f"{folder}/a", LOCK.format(scope="exclusive"), Timeout=f"Second-{2**63}")
    assert int(response.xml.findtext(".//{DAV:}timeout", "").removeprefix("Second-")) > 3000


@pytest.mark.parametrize("method", ["PUT", "MKCOL"])
def test_condition_on_another_file_is_checked_with_the_write(
    cluster: DavCluster, drive: DavClient, folder: str, method: str
) -> None:
    fs = cluster.fs
    guard = f"{folder}/guard"

    def create(path: str) -> bool:
        seen = fs.stat(guard).revision
        status = drive(method, path, b"", If=f'<{guard}> (["r{seen}"])').status
        if status != 412:
            assert fs.stat(guard, at=fs.stat(path).revision).revision == seen
        return status == 201

    fs.write(guard, b"")
    assert create(f"{folder}/undisturbed")
    with alternating(lambda: fs.write(guard, b"")):
        for number in range(30):
            create(f"{folder}/{number}")
