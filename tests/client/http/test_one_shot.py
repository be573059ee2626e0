"""One-shot reads return either the same data as the full client, or None to fall back to it."""

import socket
from pathlib import Path

import pytest

from raftfs import Client, limits
from raftfs.client import stored_sessions
from raftfs.client.http import one_shot
from raftfs.client.http.one_shot import ANSWER_HEAD_BYTES_MAX, CLIENT_PLAIN_S_MAX
from raftfs.testing import LocalCluster
from tests.support.scripted_server import ScriptedServer, problem, raw

TOKEN = "raftfs_" + 43 * "x"
VALID_RESPONSE = b'HTTP/1.1 200 OK\r\nETag: "r7"\r\nRaftfs-Revision: 9\r\nContent-Length: 5\r\n\r\nhello'


@pytest.mark.parametrize("content", [b"", b"\r\n\r\n\0\xff", bytes(limits.CLIENT_PLAIN_BYTES_MAX)])
def test_one_shot_read_returns_the_written_data(blocking: Client, server_url: str, folder: str, content: bytes) -> None:
    path = f"{folder}/a file, ä%2F"
    blocking.write(path, content, parents=True)
    assert one_shot.try_read(path, server_url) == content
    assert one_shot.try_read(path[1:], f" {server_url}/ ,http://127.0.0.1:1") == content


def test_falls_back_for_anything_but_a_small_file(blocking: Client, server_url: str, folder: str) -> None:
    blocking.write(f"{folder}/large", bytes(limits.CLIENT_PLAIN_BYTES_MAX + 1), parents=True)
    assert [
        one_shot.try_read(path, server_url) for path in (f"{folder}/large", f"{folder}/gone", folder, "/", "/a//b")
    ] == ([None] * 5)


def test_one_shot_listing_matches_the_full_client(blocking: Client, server_url: str, folder: str) -> None:
    for name in ("b", "ä c", "d/e"):
        blocking.write(f"{folder}/{name}", b"", parents=True)
    expected = [(entry.path, entry.name, entry.type) for entry in blocking.list(folder)]
    assert len(expected) == 3
    assert one_shot.try_list(folder, server_url) == expected
    assert one_shot.try_list(f"{folder}/d/e", server_url) is None
    assert one_shot.try_list(f"{folder}/gone", server_url) is None


@pytest.mark.parametrize(
    "page",
    [
        b"",
        b"[]",
        b"{}",
        b'{"entries": [], "next": "more"}',
        b'{"entries": []}',
        b'{"entries": [{"path": "/f", "name": "f"}], "next": null}',
        b'{"entries": [{"path": "/f", "name": 7, "type": "file"}], "next": null}',
        b'{"entries": [7], "next": null}',
        b"[" * 100_000,
    ],
)
def test_falls_back_for_an_incomplete_or_malformed_listing(scripted_aside: ScriptedServer, page: bytes) -> None:
    head = f"HTTP/1.1 200 OK\r\nRaftfs-Revision: 9\r\nContent-Type: application/json\r\nContent-Length: {len(page)}"
    scripted_aside.play(raw(head.encode() + b"\r\n\r\n" + page))
    assert one_shot.try_list("/", scripted_aside.url) is None


def test_falls_back_only_for_a_session_that_may_apply(
    scripted_aside: ScriptedServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    scripted_aside.play(raw(VALID_RESPONSE))
    for endpoint, expected in (("https://files.example.org", b"hello"), (scripted_aside.url, None)):
        stored_sessions.save(stored_sessions.StoredSession("cluster", [endpoint], None, TOKEN))
        assert one_shot.try_read("/file", scripted_aside.url) == expected


def test_sends_the_same_requests_as_the_full_client(
    scripted_aside: ScriptedServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RAFTFS_TOKEN", TOKEN)
    monkeypatch.setenv("RAFTFS_ENDPOINTS", scripted_aside.url)
    scripted_aside.play(raw(VALID_RESPONSE))
    assert one_shot.try_read("/ä b") == b"hello"
    with Client() as client:
        assert client.read("/ä b") == b"hello"
    page = b'{"entries": [], "next": null, "revision": 9}'
    response = VALID_RESPONSE.replace(b"Length: 5", f"Length: {len(page)}\r\nContent-Type: application/json".encode())
    scripted_aside.steps = [raw(response.removesuffix(b"hello") + page)]
    assert one_shot.try_list("/ä b") == []
    with Client() as client:
        assert list(client.list("/ä b")) == []
    for ours, theirs in zip(scripted_aside.seen[::2], scripted_aside.seen[1::2], strict=True):
        assert 0 < float(ours.headers.pop("Raftfs-Timeout")) < CLIENT_PLAIN_S_MAX
        assert theirs.headers.pop("Raftfs-Timeout")
        assert ours == theirs
    assert len(scripted_aside.seen) == 4


@pytest.mark.parametrize(
    "answer",
    [
        b"",
        b"hello",
        VALID_RESPONSE[:-1],
        VALID_RESPONSE[:40],
        VALID_RESPONSE + b"!",
        VALID_RESPONSE.replace(b"200 OK", b"206 Partial Content"),
        VALID_RESPONSE.replace(b"HTTP/1.1", b"HTTP/1.0"),
        VALID_RESPONSE.replace(b"Content-Length: 5", b"Content-Length: +5"),
        VALID_RESPONSE.replace(b"Content-Length: 5", b"Content-Length: 5\r\nContent-Length: 4"),
        VALID_RESPONSE.replace(b"Content-Length: 5", b"Transfer-Encoding: chunked"),
        VALID_RESPONSE.replace(b"\r\n\r\n", b"\r\nTransfer-Encoding: chunked\r\n\r\n"),
        VALID_RESPONSE.replace(b"\r\n\r\n", b"\r\nContent-Encoding: gzip\r\n\r\n"),
        VALID_RESPONSE.replace(b"\r\n\r\n", b"\r\n folded: line\r\n\r\n"),
        VALID_RESPONSE.replace(b'ETag: "r7"\r\n', b""),
        VALID_RESPONSE.replace(b'"r7"', b'W/"r7"'),
        VALID_RESPONSE.replace(b"Raftfs-Revision: 9\r\n", b""),
        b"HTTP/1.1 200 OK\r\n" + b"x" * (ANSWER_HEAD_BYTES_MAX + limits.WRITE_SLICE_BYTES),
    ],
)
def test_falls_back_for_an_unusual_response(scripted_aside: ScriptedServer, answer: bytes) -> None:
    scripted_aside.play(raw(answer))
    assert one_shot.try_read("/f", scripted_aside.url) is None
    assert len(scripted_aside.seen) == 1


@pytest.mark.cluster
def test_reads_over_tls_only_from_a_trusted_server(monkeypatch: pytest.MonkeyPatch) -> None:
    with LocalCluster(nodes=1, tls=True, auth=True) as cluster, cluster.client() as fs:
        fs.write("/f", b"hello")
        monkeypatch.setenv("RAFTFS_TOKEN", f"@{cluster.token}")
        assert one_shot.try_read("/f", cluster.url) is None
        monkeypatch.setenv("RAFTFS_CA", str(cluster.ca))
        assert one_shot.try_read("/f", cluster.url) == b"hello"
        assert one_shot.try_list("/", cluster.url) == [("/f", "f", "file")]


def test_falls_back_for_an_error_response(scripted_aside: ScriptedServer) -> None:
    scripted_aside.play(problem(503, "unavailable"))
    assert one_shot.try_read("/f", scripted_aside.url) is None


def test_falls_back_for_a_silent_server() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        assert one_shot.try_read("/f", f"http://127.0.0.1:{silent.getsockname()[1]}") is None


def test_malformed_token_is_not_sent(scripted_aside: ScriptedServer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RAFTFS_TOKEN", "secret")
    scripted_aside.play(raw(VALID_RESPONSE))
    assert one_shot.try_read("/f", scripted_aside.url) is None
    assert scripted_aside.seen == []


@pytest.mark.parametrize(
    ("name", "value", "endpoint"),
    [
        ("RAFTFS_TOKEN", TOKEN, "http://127.0.0.2:{port}"),  # one_shot does not decide whether this host is safe
        ("RAFTFS_CA", "ca.pem", "http://127.0.0.2:{port}"),
        ("RAFTFS_CA", "missing.pem", "https://127.0.0.2:{port}"),
        ("RAFTFS_KEY", "key.pem", "https://127.0.0.2:{port}"),
        ("RAFTFS_TOKEN", TOKEN, "https://127.0.0.2:{port},http://127.0.0.2:{port}"),
        ("RAFTFS_TOKEN", "", "http://user@127.0.0.2:{port}"),
        ("RAFTFS_TOKEN", "", "http://127.0.0.2:{port}/?x"),
        ("RAFTFS_TOKEN", "", "http://127.0.0.2:{port},ftp://127.0.0.2:{port}"),
        ("RAFTFS_TOKEN", "", "http://127.0.0.2:{port},"),
        ("RAFTFS_TOKEN", "", "http://127.0.0.2:99999"),
    ],
)
def test_does_not_connect_if_the_configuration_needs_the_full_client(
    monkeypatch: pytest.MonkeyPatch, name: str, value: str, endpoint: str
) -> None:
    monkeypatch.setenv(name, value)
    with socket.create_server(("127.0.0.2", 0)) as listener:
        listener.setblocking(False)
        assert one_shot.try_read("/f", endpoint.format(port=listener.getsockname()[1])) is None
        with pytest.raises(BlockingIOError):
            listener.accept()
