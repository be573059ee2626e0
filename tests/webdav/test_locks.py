"""WebDAV locks are leases in the store, and apply on every server."""

from __future__ import annotations

import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from xml.etree import ElementTree

import pytest

from raftfs.errors import LeaseHeld
from tests.webdav.conftest import LOCK, Cluster, Drive


def test_one_holder_at_all_servers(drive: Drive, other: Drive, folder: str, cluster: Cluster) -> None:
    path = f"{folder}/f"
    drive("PUT", path, "1")
    token = drive.lock(path)
    refused = other("LOCK", path, LOCK.format(scope="exclusive"))
    assert (refused.status, b"no-conflicting-lock" in refused.body) == (423, True)
    changes = [
        other("PUT", path, "2"), other("DELETE", path), other("MOVE", path, Destination=f"{folder}/g"),
        other("PROPPATCH", path, '<propertyupdate xmlns="DAV:"/>'), other("DELETE", folder),
        other("MOVE", folder, Destination=f"{folder}-moved"),
    ]  # fmt: skip
    assert {answer.status for answer in changes} == {423}
    assert f"<D:href>{path}</D:href>".encode() in changes[0].body
    assert token.encode() in other("PROPFIND", path, Depth="0").body
    assert other("PUT", path, "3", If=f"(<{token}>)").status == 204, "the same person, at another server"
    assert other("UNLOCK", path, Lock_Token=f"<{token}>").status == 204
    assert drive("UNLOCK", path, Lock_Token=f"<{token}>").status == 409
    assert drive("PUT", path, "4").status == 204
    assert drive("PUT", path, "5", If=f"(<{token}>)").status == 412
    assert cluster.fs.read(path) == b"4"


def test_nobody_uses_the_token_of_another(drive: Drive, folder: str, cluster: Cluster) -> None:
    path, password = f"{folder}/f", cluster.fs.token_create(f"colleague{folder[1:]}", ["writer:/"])
    token, colleague = drive.lock(path), Drive(drive.url, password)
    assert token.encode() in colleague("PROPFIND", path, Depth="0").body, "it is no secret"
    assert colleague("PUT", path, "x", If=f"(<{token}>)").status == 423
    assert colleague("UNLOCK", path, Lock_Token=f"<{token}>").status == 403
    assert colleague("LOCK", path, If=f"(<{token}>)").status == 412


def test_of_many_at_once_one_has_it(drive: Drive, other: Drive, folder: str) -> None:
    for turn in range(5):
        paths = [f"{folder}/{turn}", f"{folder}/{turn}/in"] * 4
        drive("MKCOL", paths[0])
        drive("PUT", paths[1], "x")
        with ThreadPoolExecutor(len(paths)) as pool:
            ask = [(server, path) for server, path in zip([drive, other] * 4, paths, strict=True)]
            answers = list(pool.map(lambda one: one[0]("LOCK", one[1], LOCK.format(scope="exclusive")), ask))
        won = [answer for answer in answers if answer.status == 200]
        assert len(won) == 1, "a directory is locked with what is in it"
        assert {answer.status for answer in answers} <= {200, 423}


def test_a_lock_is_a_lease(drive: Drive, folder: str, cluster: Cluster) -> None:
    path = f"{folder}/f"
    with cluster.fs.lease(path, ttl_s=60):
        drive.lock(path)  # an unrelated lease with the file's name does not block the lock
    (lease,) = (one for one in cluster.fs.lease_list() if one.name.startswith(path))
    assert lease.name.startswith(f"{path}/webdav-lock-")
    with pytest.raises(LeaseHeld), cluster.fs.lease(lease.name, timeout=0):
        pass
    assert drive("PUT", path, "1").status == 423
    cluster.fs.lease_release(lease.name)
    assert drive("PUT", path, "1").status == 204, "whoever may write there can end it"
    drive.lock(path, Timeout="Second-1")
    while drive("PUT", path, "1").status == 423:  # the lock expires
        time.sleep(0.1)


def test_what_looks_like_a_lock_breaks_nothing(drive: Drive, folder: str, cluster: Cluster) -> None:
    name = f"{folder}/webdav-lock-{uuid.uuid4()}"
    cluster.fs.lease_acquire(name, holder="exclusive 0 - </D:owner> & more", ttl_s=60)
    (found,) = drive("PROPFIND", folder, Depth="0").properties().values()
    assert "</D:owner> & more" in found["{DAV:}lockdiscovery"]
    cluster.fs.lease_release(name)


def test_the_owner_of_a_lock_is_told_as_it_was_said(drive: Drive, folder: str) -> None:
    owner = "\n  <D:href>me &amp;\tyou</D:href>\n  "
    drive.lock(f"{folder}/f", LOCK.format(scope="exclusive").replace("<D:href>me</D:href>", owner))
    found = ElementTree.fromstring(drive("PROPFIND", f"{folder}/f", Depth="0").body).find(".//{DAV:}owner")
    assert found is not None
    assert (found.text, "".join(found.itertext())) == ("\n  ", "\n  me &\tyou\n  ")


def test_a_lock_is_kept(drive: Drive, folder: str) -> None:
    path = f"{folder}/f"
    answer = drive("LOCK", path, LOCK.format(scope="exclusive"), Timeout="Infinite, Second-4100000000")
    assert (answer.status, answer.body.count(b"Second-3600")) == (201, 1)
    token = answer.headers["Lock-Token"]
    kept = drive("LOCK", path, If=f"({token})", Timeout="Second-100")
    assert (kept.status, kept.body.count(b"Second-100"), kept.headers["Lock-Token"]) == (200, 1, None)
    assert drive("LOCK", path, If="(<opaquelocktoken:none>)").status == 412
    assert drive("LOCK", path).status == 412
    assert drive("DELETE", path, If=f"({token})").status == 204
    assert drive("PUT", path, "1").status == 201, "the lock has gone with the file"


def test_a_lock_on_what_is_not_there(drive: Drive, other: Drive, folder: str, cluster: Cluster) -> None:
    token = drive.lock(f"{folder}/new.pdf")
    entry = cluster.fs.stat(f"{folder}/new.pdf")
    assert (entry.size, entry.content_type) == (0, "application/pdf")
    assert other("PUT", f"{folder}/new.pdf", "x").status == 423
    assert drive("PUT", f"{folder}/new.pdf", "x", If=f"<{drive.url}{folder}/new.pdf> (<{token}>)").status == 204
    assert drive("LOCK", f"{folder}/no/f", LOCK.format(scope="exclusive")).status == 409
    assert not [one for one in cluster.fs.lease_list() if one.name.startswith(f"{folder}/no")]
    for wrong in ("<x/>", LOCK.format(scope="other")):
        assert drive("LOCK", f"{folder}/f", wrong).status == 400


def test_shared_locks(drive: Drive, other: Drive, folder: str) -> None:
    path = f"{folder}/f"
    tokens = [one.lock(path, LOCK.format(scope="shared")) for one in (drive, other)]
    assert drive("LOCK", path, LOCK.format(scope="exclusive")).status == 423
    assert drive("PUT", path, "1").status == 423
    for token in tokens:
        assert drive("PUT", path, "1", If=f"(<{token}>)").status == 204


def test_a_directory_with_what_is_in_it(drive: Drive, other: Drive, folder: str) -> None:
    drive("MKCOL", f"{folder}/d")
    token = drive.lock(f"{folder}/d", Depth="0")
    assert other("PUT", f"{folder}/d/f", "x").status == 423, "its names are locked"
    assert drive("PUT", f"{folder}/d/f", "x", If=f"<{folder}/d> (<{token}>)").status == 201
    assert other("PUT", f"{folder}/d/f", "y").status == 204, "and what is behind them is not"
    drive("UNLOCK", f"{folder}/d", Lock_Token=f"<{token}>")
    drive.lock(f"{folder}/d")
    assert other("PUT", f"{folder}/d/f", "z").status == 423


def test_a_long_body_meets_a_lock(drive: Drive, other: Drive, folder: str, cluster: Cluster) -> None:
    path = f"{folder}/f"
    drive("PUT", path, "old")

    def pieces():  # type: ignore[no-untyped-def]
        yield b"x" * 2_000_000
        other.lock(path)
        yield b"x"

    assert drive("PUT", path, pieces(), Transfer_Encoding="chunked").status == 423
    assert cluster.fs.read(path) == b"old"
