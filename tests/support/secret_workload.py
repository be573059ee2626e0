"""A program that uses each kind of secret, successfully and not, and prints what Sentry would send of each error.

Arguments: the directory of a running ``LocalCluster`` with access control and S3, and the URL of a WebDAV gateway.
"""

import asyncio
import base64
import hashlib
import http.client
import json
import os
import pickle
import socket
import socketserver
import sys
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import fsspec
import sentry_sdk
from sentry_sdk.transport import Transport

import raftfs
from raftfs import errors
from raftfs.common.encryption import create_identity_file
from raftfs.copying import backup, migration
from raftfs.django import Storage
from raftfs.interfaces.s3.auth.signature_v4 import sign_request
from tests.support.secret_tracer import MARKER

PASSWORD = f"{MARKER}-password"
LINK = MARKER.ljust(43, "x")
UNKNOWN_TOKEN = f"raftfs_{LINK}"
JWT = f"e30.e30.{MARKER}"


class PrintingTransport(Transport):
    def capture_envelope(self, envelope) -> None:
        if (event := envelope.get_event()) is not None:
            print(json.dumps(event["exception"]["values"]))


@contextmanager
def reported(expected: type[Exception] = errors.RaftfsError) -> Iterator[None]:
    try:
        yield
    except expected as error:
        sentry_sdk.capture_exception(error)
    else:
        raise AssertionError(f"no {expected.__name__}")


def send(url: str, method: str, target: str, headers: dict[str, str], body=None) -> http.client.HTTPResponse:
    with closing(http.client.HTTPConnection(url.removeprefix("http://"), timeout=60)) as connection:
        connection.request(method, target, body, headers)
        response = connection.getresponse()
        response.read()
        return response


def basic(password: str) -> dict[str, str]:
    return {"Authorization": "Basic " + base64.b64encode(f"user:{password}".encode()).decode()}


def construct_clients(url: str, token: str) -> None:
    for create in (raftfs.connect, raftfs.AsyncClient, Storage, fsspec.get_filesystem_class("raftfs")):
        for mistake in (
            {"endpoints": "nowhere"},
            {"deadline_s": -1},
            {"token": token + "x"},
            {"token": token.encode()},
        ):
            with reported():
                create(**{"endpoints": url, "token": token} | mistake)
    with reported(TypeError):
        raftfs.connect(url, token=token, deadline=1)
    with reported():
        raftfs.connect(url, jwt=PASSWORD)
    with reported():
        migration.S3Source("nowhere", access_key="key", secret=PASSWORD, session_token=PASSWORD)
    for damage in (b"x", b"\xff", b"\0"):
        Path("token").write_bytes(token.encode() + damage)
        with reported():
            raftfs.connect(url, token="@token")
    os.environ["RAFTFS_TOKEN"] = token
    with reported():
        raftfs.connect(url, deadline_s=-1)
    del os.environ["RAFTFS_TOKEN"]


def use_files(fs: raftfs.Client, url: str, token: str) -> None:
    fs.write("/large", bytes(100_000))
    for _ in range(12):  # the later requests are multiplexed
        fs.write("/a", b"a")
        fs.read("/a")
    with reported(errors.NotFound):
        fs.read("/missing")
    with reported(errors.NotFound), pickle.loads(pickle.dumps(fs)) as copy:
        copy.write("/missing/a", b"a")
    with reported(errors.NotFound):
        fsspec.filesystem("raftfs", endpoints=url, token=token).cat_file("/missing")
    with reported(errors.NotFound):
        Storage(endpoints=url, token=token).size("missing")
    for credential in ({"token": UNKNOWN_TOKEN}, {"jwt": JWT}):
        with reported(), raftfs.connect(url, **credential) as stranger:
            stranger.read("/a")
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        with raftfs.connect(f"http://127.0.0.1:{refusing.getsockname()[1]}", token=token, deadline_s=0.3) as down:
            with reported():
                down.read("/a")
            with reported():
                down.shares.create("/a", password=PASSWORD)


def use_broken_server(token: str) -> None:
    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with suppress(OSError):
                self.request.recv(65536)
                self.request.sendall(response)
                while stalls and self.request.recv(65536):
                    pass

    body = f'{{"secret": "{PASSWORD}'
    head = "HTTP/1.1 {} X\r\nContent-Length: {}\r\n\r\n"
    truncated = head.format(200, 1000) + body
    invalid = head.format(200, len(body)) + body
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        url = f"http://127.0.0.1:{server.server_address[1]}"
        for text in ("", "nonsense\r\n\r\n", truncated, invalid):
            response = text.encode()
            stalls = text is truncated
            with raftfs.connect(url, token=token, deadline_s=0.3) as fs, reported():
                fs.admin.tokens.rotate("key", PASSWORD)
        server.shutdown()


def manage_credentials(fs: raftfs.Client) -> None:
    assert type(fs.admin.tokens.create("ci", ["reader:/"])) is str
    assert type(fs.options.token) is str
    with reported():
        fs.admin.tokens.create("ci", ["reader:/"])
    fs.admin.tokens.create("key", ["admin:/"], s3=True, token=PASSWORD + "0")
    fs.admin.tokens.rotate("key", PASSWORD)
    assert repr(fs.admin.tokens.s3_secret("key")) == repr(PASSWORD)
    with reported():
        fs.admin.tokens.rotate("missing", PASSWORD)
    with reported():
        fs.admin.tokens.create("not a name", ["reader:/"], s3=True, token=PASSWORD)
    fs.admin.users.set("ann", secret=PASSWORD)
    with reported():
        fs.admin.users.set("key", secret=PASSWORD)
    with reported():
        fs.auth.login_with_jwt(JWT)
    with reported():
        fs.shares.create("/missing", password=PASSWORD)


def use_http(url: str, dav_url: str, token: str) -> None:
    bearer = {"Authorization": f"Bearer {token}"}
    assert send(url, "PUT", "/v1/files/chunked", bearer, iter([b"a"])).status == 201
    assert send(url, "PUT", "/v1/files/aiohttp", bearer | {"Connection": "close"}, iter([b"a"])).status == 201
    assert send(url, "GET", "/v1/files/missing", bearer | {"Connection": "close"}).status == 404
    send(url, "GET", "/v1/files/a?download", {"Cookie": f"raftfs_download={token}"})
    share = json.dumps({"path": "/a", "sha256": hashlib.sha256(LINK.encode()).hexdigest(), "password": PASSWORD})
    assert send(url, "POST", "/v1/shares", bearer | {"Content-Type": "application/json"}, share).status == 201
    assert send(url, "GET", f"/s/{LINK}", basic(PASSWORD)).status == 200
    form = {"Content-Type": "application/x-www-form-urlencoded"}
    cookie = send(url, "POST", f"/s/{LINK}", form, f"password={PASSWORD}").headers["Set-Cookie"]
    assert send(url, "GET", f"/s/{LINK}", {"Cookie": cookie.partition(";")[0]}).status == 200
    assert send(url, "GET", f"/s/{LINK}", basic(PASSWORD + "x")).status == 401
    assert send(dav_url, "GET", "/missing", basic(token)).status == 404
    assert send(dav_url, "GET", "/a", basic(UNKNOWN_TOKEN)).status == 401


def use_s3(url: str) -> None:
    for method, path, secret, status in (
        ("PUT", "/bucket", PASSWORD, 200),
        ("PUT", "/bucket/a", PASSWORD, 200),
        ("GET", "/bucket/a", PASSWORD, 200),
        ("GET", "/bucket/missing", PASSWORD, 404),
        ("GET", "/bucket/a", PASSWORD + "x", 403),
    ):
        headers = {"host": url.removeprefix("http://")}
        sign_request(method, path, {}, headers, "key", secret, "us-east-1")
        assert send(url, method, path, headers).status == status


async def back_up(url: str, token: str) -> None:
    recipient = create_identity_file(Path("identity"))
    Path("damaged").write_bytes(Path("identity").read_bytes() + b"x")
    async with raftfs.AsyncClient(url, token=token) as fs:
        with reported():
            await fs.admin.tokens.rotate("missing", PASSWORD)
        await backup.create(fs, Path("backup"), recipients=[recipient])
        with closing(backup.open_source("backup")) as source:
            with reported():
                await backup.restore_secrets(fs, source, Path("damaged"))
            await backup.restore_secrets(fs, source, Path("identity"))


def main(directory: str, dav_url: str) -> None:
    sentry_sdk.init("http://key@127.0.0.1/1", transport=PrintingTransport, default_integrations=False)
    cluster = raftfs.LocalCluster.open(directory)
    token = cluster.token.read_text(encoding="utf-8").strip()
    construct_clients(cluster.url, token)
    use_broken_server(token)
    with cluster.client(token=token) as fs:
        use_files(fs, cluster.url, token)
        manage_credentials(fs)
    use_http(cluster.url, dav_url, token)
    use_s3(cluster.url_of("s3"))
    asyncio.run(back_up(cluster.url, token))


if __name__ == "__main__":
    main(*sys.argv[1:])
