"""WebDAV locks are leases in the store, and apply on every server."""

import logging
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from xml.etree import ElementTree

import pytest

from raftfs.errors import LeaseHeld
from tests.interfaces.webdav.conftest import LOCK, DavClient, DavCluster


def test_exclusive_lock_applies_on_all_servers(
    drive: DavClient, other: DavClient, folder: str, cluster: DavCluster
) -> None:
    path = f"{folder}/f"
    drive("PUT", path, "1")
    token = drive.lock(path)
    rejected = other("LOCK", path, LOCK.format(scope="exclusive"))
    assert (rejected.status, b"no-conflicting-lock" in rejected.body) == (423, True)
    changes = [
        other("PUT", path, "2"),
        other("DELETE", path),
        other("MOVE", path, Destination=f"{folder}/g"),
        other("PROPPATCH", path, '<propertyupdate xmlns="DAV:"/>'),
        other("DELETE", folder),
        other("MOVE", folder, Destination=f"{folder}-moved"),
    ]
    assert {response.status for response in changes} == {423}
    assert f"<D:href>{path}</D:href>".encode() in changes[0].body
    assert token.encode() in other("PROPFIND", path, Depth="0").body
    assert other("PUT", path, "3", If=f"(<{token}>)").status == 204, "the same person, at another server"
    assert other("UNLOCK", path, Lock_Token=f"<{token}>").status == 204
    assert drive("UNLOCK", path, Lock_Token=f"<{token}>").status == 409
    assert drive("PUT", path, "4").status == 204
    assert drive("PUT", path, "5", If=f"(<{token}>)").status == 412
    assert cluster.fs.read(path) == b"4"


def test_lock_token_cannot_be_used_by_another_user(
    drive: DavClient, folder: str, cluster: DavCluster, caplog: pytest.LogCaptureFixture
) -> None:
    path, password = f"{folder}/f", cluster.fs.admin.tokens.create(f"colleague{folder[1:]}", ["writer:/"])
    token, colleague = drive.lock(path), DavClient(drive.url, password)
    assert token.encode() in colleague("PROPFIND", path, Depth="0").body, "it is no secret"
    assert colleague("PUT", path, "x", If=f"(<{token}>)").status == 423
    caplog.set_level(logging.INFO, logger="raftfs.audit")
    assert colleague("UNLOCK", path, Lock_Token=f"<{token}>").status == 403
    assert DavClient(drive.url)("GET", path).status == 401
    records = [record.audit for record in caplog.records if record.name == "raftfs.audit"]
    denials = [(one.get("caller"), one["route"], one["paths"]) for one in records if one["status"] >= 400]
    assert denials == [(f"colleague{folder[1:]}", "webdav", [path]), (None, "files", [path])]
    assert colleague("LOCK", path, If=f"(<{token}>)").status == 412


def test_exactly_one_of_many_concurrent_lock_requests_succeeds(drive: DavClient, other: DavClient, folder: str) -> None:
    for iteration in range(5):
        paths = [f"{folder}/{iteration}", f"{folder}/{iteration}/in"] * 4
        drive("MKCOL", paths[0])
        drive("PUT", paths[1], "x")
        with ThreadPoolExecutor(len(paths)) as pool:
            requests = [(server, path) for server, path in zip([drive, other] * 4, paths, strict=True)]
            responses = list(pool.map(lambda one: one[0]("LOCK", one[1], LOCK.format(scope="exclusive")), requests))
        won = [response for response in responses if response.status == 200]
        assert len(won) == 1, "a directory is locked with what is in it"
        assert {response.status for response in responses} <= {200, 423}


def test_lock_is_a_lease_that_can_be_released_or_expire(drive: DavClient, folder: str, cluster: DavCluster) -> None:
    path = f"{folder}/f"
    with cluster.fs.lease(path, ttl_s=60):
        drive.lock(path)  # an unrelated lease with the file's name does not block the lock
    (lease,) = (one for one in cluster.fs.leases.list() if one.name.startswith(path))
    assert lease.name.startswith(f"{path}/webdav-lock-")
    with pytest.raises(LeaseHeld), cluster.fs.lease(lease.name, timeout=0):
        pass
    assert drive("PUT", path, "1").status == 423
    cluster.fs.leases.release(lease.name)
    assert drive("PUT", path, "1").status == 204, "whoever may write there can end it"
    drive.lock(path, Timeout="Second-1")
    while drive("PUT", path, "1").status == 423:  # the lock expires
        time.sleep(0.1)


def test_lock_lease_with_malformed_owner_xml_is_escaped(drive: DavClient, folder: str, cluster: DavCluster) -> None:
    name = f"{folder}/webdav-lock-{uuid.uuid4()}"
    cluster.fs.leases.acquire(name, holder="exclusive 0 - </D:owner> & more", ttl_s=60)
    (found,) = drive("PROPFIND", folder, Depth="0").properties().values()
    assert "</D:owner> & more" in found["{DAV:}lockdiscovery"]
    cluster.fs.leases.release(name)


def test_lock_owner_is_returned_verbatim(drive: DavClient, folder: str) -> None:
    owner = "\n  <D:href>me &amp;\tyou</D:href>\n  "
    drive.lock(f"{folder}/f", LOCK.format(scope="exclusive").replace("<D:href>me</D:href>", owner))
    found = ElementTree.fromstring(drive("PROPFIND", f"{folder}/f", Depth="0").body).find(".//{DAV:}owner")
    assert found is not None
    assert (found.text, "".join(found.itertext())) == ("\n  ", "\n  me &\tyou\n  ")


def test_lock_can_be_refreshed_and_is_released_with_its_file(drive: DavClient, folder: str) -> None:
    path = f"{folder}/f"
    response = drive("LOCK", path, LOCK.format(scope="exclusive"), Timeout="Infinite, Second-4100000000")
    assert (response.status, response.body.count(b"Second-3600")) == (201, 1)
    token = response.headers["Lock-Token"]
    refreshed = drive("LOCK", path, If=f"({token})", Timeout="Second-100")
    assert (refreshed.status, refreshed.body.count(b"Second-100"), refreshed.headers["Lock-Token"]) == (200, 1, None)
    assert drive("LOCK", path, If="(<opaquelocktoken:none>)").status == 412
    assert drive("LOCK", path).status == 412
    assert drive("DELETE", path, If=f"({token})").status == 204
    assert drive("PUT", path, "1").status == 201, "the lock has gone with the file"


def test_locking_a_nonexistent_path_creates_an_empty_file(
    drive: DavClient, other: DavClient, folder: str, cluster: DavCluster
) -> None:
    token = drive.lock(f"{folder}/new.pdf")
    entry = cluster.fs.stat(f"{folder}/new.pdf")
    assert (entry.size, entry.content_type) == (0, "application/pdf")
    assert other("PUT", f"{folder}/new.pdf", "x").status == 423
    assert drive("PUT", f"{folder}/new.pdf", "x", If=f"<{drive.url}{folder}/new.pdf> (<{token}>)").status == 204
    assert drive("LOCK", f"{folder}/no/f", LOCK.format(scope="exclusive")).status == 409
    assert not [one for one in cluster.fs.leases.list() if one.name.startswith(f"{folder}/no")]
    for wrong in ("<x/>", LOCK.format(scope="other")):
        assert drive("LOCK", f"{folder}/f", wrong).status == 400


def test_any_holder_of_a_shared_lock_can_write(drive: DavClient, other: DavClient, folder: str) -> None:
    path = f"{folder}/f"
    tokens = [one.lock(path, LOCK.format(scope="shared")) for one in (drive, other)]
    assert drive("LOCK", path, LOCK.format(scope="exclusive")).status == 423
    assert drive("PUT", path, "1").status == 423
    for token in tokens:
        assert drive("PUT", path, "1", If=f"(<{token}>)").status == 204


def test_directory_lock_covers_file_contents_only_with_infinite_depth(
    drive: DavClient, other: DavClient, folder: str
) -> None:
    drive("MKCOL", f"{folder}/d")
    token = drive.lock(f"{folder}/d", Depth="0")
    assert other("PUT", f"{folder}/d/f", "x").status == 423, "its names are locked"
    assert drive("PUT", f"{folder}/d/f", "x", If=f"<{folder}/d> (<{token}>)").status == 201
    assert other("PUT", f"{folder}/d/f", "y").status == 204, "and what is behind them is not"
    drive("UNLOCK", f"{folder}/d", Lock_Token=f"<{token}>")
    drive.lock(f"{folder}/d")
    assert other("PUT", f"{folder}/d/f", "z").status == 423


def test_put_fails_if_the_file_is_locked_during_the_upload(
    drive: DavClient, other: DavClient, folder: str, cluster: DavCluster
) -> None:
    path = f"{folder}/f"
    drive("PUT", path, "old")

    def pieces():  # type: ignore[no-untyped-def]
        yield b"x" * 2_000_000
        other.lock(path)
        yield b"x"

    assert drive("PUT", path, pieces(), Transfer_Encoding="chunked").status == 423
    assert cluster.fs.read(path) == b"old"
