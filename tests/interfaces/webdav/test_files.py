"""File and directory operations over WebDAV, whose results are visible through every other interface."""

import base64
import hashlib
import os
import socket
import zlib
from urllib.parse import quote, urlsplit

import pytest

from raftfs import Slice
from tests.interfaces.webdav.conftest import DavClient, DavCluster

NAMES = ["a b", "#1", "100%", "what?", "a;b", "q&a=1+1", "ü", "u\u0308", "😀", 'it\'s "so" <b>', "back\\slash", "%41"]


def test_file_can_be_written_and_read_whole_or_by_range(drive: DavClient, folder: str, cluster: DavCluster) -> None:
    created = drive("PUT", f"{folder}/a.txt", "hello", Content_Type="text/x-mine")
    assert created.status == 201
    assert cluster.fs.read(f"{folder}/a.txt") == b"hello"
    assert cluster.fs.stat(f"{folder}/a.txt").content_type == "text/x-mine"
    found = drive("GET", f"{folder}/a.txt")
    assert (found.status, found.body, found.headers["ETag"]) == (200, b"hello", created.headers["ETag"])
    part = drive("GET", f"{folder}/a.txt", Range="bytes=1-2")
    assert (part.status, part.body, part.headers["Content-Range"]) == (206, b"el", "bytes 1-2/5")
    assert drive("GET", f"{folder}/a.txt", Range="bytes=-2").body == b"lo"
    outside = drive("GET", f"{folder}/a.txt", Range="bytes=9-")
    assert (outside.status, outside.headers["Content-Range"]) == (416, "bytes */5")
    assert drive("GET", f"{folder}/a.txt", Range="bytes=1-2", If_Range='"other"').body == b"hello"
    assert drive("GET", f"{folder}/a.txt", If_None_Match=created.headers["ETag"]).status == 304
    head = drive("HEAD", f"{folder}/a.txt")
    assert (head.headers["Content-Length"], head.body) == ("5", b"")
    assert drive("PUT", f"{folder}/a.txt", "again").status == 204
    cluster.fs.append(f"{folder}/a.txt", b" and again")
    assert drive("GET", f"{folder}/a.txt").body == b"again and again"


def test_directories_can_be_created_listed_and_deleted(drive: DavClient, folder: str, cluster: DavCluster) -> None:
    assert drive("MKCOL", f"{folder}/d").status == 201
    assert drive("MKCOL", f"{folder}/d/").status == 405
    assert drive("MKCOL", f"{folder}/no/e").status == 409
    assert drive("MKCOL", f"{folder}/x", "<what/>").status == 415
    assert drive("PUT", f"{folder}/no/f", "x").status == 409
    assert drive("PUT", f"{folder}/d", "x").status == 405
    assert drive("PUT", f"{folder}/d/f", "x").status == 201
    assert drive("PUT", f"{folder}/d/f/g", "x").status == 409, "f is a file"
    assert drive("GET", f"{folder}/d/f/g").status == 404
    page = drive("GET", folder)
    assert f'<a href="{folder}/d/">d/</a>'.encode() in page.body
    assert (drive("HEAD", folder).status, drive("HEAD", "/").status) == (200, 200)
    assert drive("DELETE", f"{folder}/d", Depth="0").status == 400
    assert drive("DELETE", f"{folder}/d").status == 204
    assert not cluster.fs.exists(f"{folder}/d")
    assert drive("DELETE", f"{folder}/d").status == 404
    assert drive("DELETE", "/").status == 403


@pytest.mark.parametrize("name", NAMES)
def test_unusual_file_names_are_preserved(drive: DavClient, folder: str, cluster: DavCluster, name: str) -> None:
    at = f"{folder}/{quote(name, safe='')}"
    assert drive("PUT", f"{at}.x", "x").status == 201
    assert drive("MOVE", f"{at}.x", Destination=f"{drive.url}{at}").status == 201
    assert [entry.name for entry in cluster.fs.list(folder)] == [name]
    hrefs = list(drive("PROPFIND", folder, Depth="1").properties())
    assert hrefs == [f"{folder}/", at], "and clients find it by what they are told"
    assert drive("GET", at).body == b"x"


def test_copy_and_move_honor_depth_and_overwrite_and_reject_bad_destinations(
    drive: DavClient, folder: str, cluster: DavCluster
) -> None:
    fs = cluster.fs
    for path in ("a/1", "a/b/2", "z/old"):
        fs.write(f"{folder}/{path}", path.encode(), parents=True)
    assert drive("COPY", f"{folder}/a", Destination=f"{folder}/c").status == 201
    assert [entry.path for entry in fs.list(f"{folder}/c", recursive=True)] == [
        f"{folder}/c/{name}" for name in ("1", "b", "b/2")
    ]
    assert drive("COPY", f"{folder}/a", Destination=f"{folder}/flat", Depth="0").status == 201
    assert list(fs.list(f"{folder}/flat")) == []
    assert drive("MOVE", f"{folder}/a", Destination=f"{folder}/z", Overwrite="F").status == 412
    assert drive("MOVE", f"{folder}/a", Destination=f"{folder}/z").status == 204
    assert [entry.name for entry in fs.list(f"{folder}/z")] == ["1", "b"], "nothing is mixed"
    assert not fs.exists(f"{folder}/a")
    assert drive("COPY", f"{folder}/z/1", Destination=f"{folder}/z/b").status == 204
    assert fs.read(f"{folder}/z/b") == b"a/1", "a file takes the place of a directory"
    assert drive("MOVE", f"{folder}/z", Destination=f"{folder}/z/in").status == 403
    assert drive("MOVE", f"{folder}/z/1", Destination=f"{folder}/z/1").status == 403
    assert drive("MOVE", f"{folder}/z/1", Destination=f"{folder}/no/1").status == 409
    assert drive("MOVE", f"{folder}/z/1", Destination="https://elsewhere.example/1").status == 502
    assert drive("MOVE", f"{folder}/z/1").status == 400
    assert drive("MOVE", f"{folder}/none", Destination=f"{folder}/x").status == 404


def test_failed_preconditions_prevent_changes(drive: DavClient, folder: str, cluster: DavCluster) -> None:
    etag = drive("PUT", f"{folder}/f", "1", If_None_Match="*").headers["ETag"]
    assert drive("PUT", f"{folder}/f", "2", If_None_Match="*").status == 412
    assert drive("PUT", f"{folder}/f", "2", If_Match='"other"').status == 412
    assert drive("PUT", f"{folder}/f", "2", If=f"([{etag}])").status == 204
    for method in ("PUT", "DELETE", "PROPFIND"):
        assert drive(method, f"{folder}/f", If_Match=etag).status == 412
        assert drive(method, f"{folder}/f", If=f"([{etag}])").status == 412
        assert drive(method, f"{folder}/f", If="(not closed").status == 400
    assert cluster.fs.read(f"{folder}/f") == b"2"


def test_large_bodies_are_stored_with_or_without_content_length(
    drive: DavClient, folder: str, cluster: DavCluster
) -> None:
    data = os.urandom(3_000_000)
    pieces = [data[at : at + 100_000] for at in range(0, len(data), 100_000)]
    assert drive("PUT", f"{folder}/known", data, Expect="100-continue").status == 201
    assert drive("PUT", f"{folder}/unknown", iter(pieces), Transfer_Encoding="chunked").status == 201
    for name in ("known", "unknown"):
        assert cluster.fs.read(f"{folder}/{name}") == data
        assert drive("GET", f"{folder}/{name}").body == data
        assert drive("GET", f"{folder}/{name}", Range="bytes=1000000-").body == data[1_000_000:]


@pytest.mark.parametrize("head", ["Content-Length: 3000000", "Content-Length: 200", "Transfer-Encoding: chunked"])
def test_interrupted_put_changes_nothing(drive: DavClient, folder: str, cluster: DavCluster, head: str) -> None:
    cluster.fs.write(f"{folder}/kept", b"old")
    url, body = urlsplit(drive.url), b"x" * (2_000_000 if "3000000" in head else 100)
    if "chunked" in head:
        body = b"64\r\n" + body + b"\r\n"
    lines = ["Host: x", f"Authorization: {drive.headers['Authorization']}", head, "", ""]
    for name in ("kept", "new"):
        with socket.create_connection((url.hostname, url.port)) as connection:
            connection.sendall("\r\n".join([f"PUT {folder}/{name} HTTP/1.1", *lines]).encode() + body)
            connection.shutdown(socket.SHUT_WR)
            assert not connection.recv(1000).startswith(b"HTTP/1.1 2")
    assert [entry.name for entry in cluster.fs.list(folder)] == ["kept"]
    assert cluster.fs.read(f"{folder}/kept") == b"old"


def test_unsupported_transfer_coding_is_not_stored(drive: DavClient, folder: str, cluster: DavCluster) -> None:
    assert drive("PUT", f"{folder}/a", b"1\r\nx\r\n0\r\n\r\n", Transfer_Encoding="gzip, chunked").status == 400
    assert not cluster.fs.exists(f"{folder}/a")


def test_put_is_rejected_unless_the_body_matches_its_digest_headers(
    drive: DavClient, folder: str, cluster: DavCluster
) -> None:
    at = f"{folder}/f"
    for body in (b"short", os.urandom(3_000_000)):  # a large body becomes an upload
        md5, sha1, sha256 = (hashlib.new(name, body) for name in ("md5", "sha1", "sha256"))
        in_base64 = [base64.b64encode(found.digest()).decode() for found in (md5, sha1, sha256)]
        right = {
            "Content_MD5": in_base64[0],
            "Repr_Digest": f"md5=:{in_base64[0]}:, sha-256=:{in_base64[2]}:",
            "Content_Digest": f"sha-256=:{in_base64[2]}:",
            "Digest": f"SHA-256={in_base64[2]},sha={in_base64[1]}",
            "OC_Checksum": f"SHA1:{sha1.hexdigest()}",
        }
        for header, text in right.items():
            assert drive("PUT", at, body, **{header: text}).status in (201, 204), header
            rejected = drive("PUT", at, body + b"!", **{header: text})
            assert (rejected.status, header.replace("_", "-").encode() in rejected.body) == (400, True), header
        assert drive("PUT", at, body, OC_Checksum=f"ADLER32:{zlib.adler32(body):08x}").status == 204
        assert cluster.fs.read(at) == body
    for header, text in (
        ("Digest", "unixsum=1"),
        ("OC_Checksum", "CRC7:1"),
        ("Content_MD5", "?"),
        ("Repr_Digest", "x"),
    ):
        assert drive("PUT", at, b"x", **{header: text}).status == 400, header
    assert cluster.fs.read(at) == body


def test_get_returns_the_current_contents_of_a_patched_file(drive: DavClient, folder: str, cluster: DavCluster) -> None:
    data, path = os.urandom(100_000), f"{folder}/patched"
    before = drive("PUT", path, data).headers["ETag"]
    cluster.fs.compose(path, [Slice(path, 0, 50_000), b"new", Slice(path, 50_003)])
    found = drive("GET", path, If_None_Match=before)
    assert (found.status, found.body) == (200, data[:50_000] + b"new" + data[50_003:])
    assert drive("GET", path, Range="bytes=50001-50003").body == b"ew" + data[50_003:50_004]


def test_url_with_a_trailing_slash_never_becomes_a_file(drive: DavClient, folder: str, cluster: DavCluster) -> None:
    fs = cluster.fs
    for path in ("a", "b", "day/old"):
        fs.write(f"{folder}/{path}", b"x", parents=True)
    assert drive("COPY", f"{folder}/a", Destination=f"{folder}/day/").status == 204
    assert drive("MOVE", f"{folder}/b", Destination=f"{folder}/day/", Overwrite="F").status == 204
    assert [entry.name for entry in fs.list(f"{folder}/day")] == ["a", "b", "old"]
    assert drive("MOVE", f"{folder}/a", Destination=f"{folder}/new/").status == 409
    lockinfo = b'<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>'
    assert drive("LOCK", f"{folder}/new/", lockinfo).status == 409
    assert not fs.exists(f"{folder}/new")
