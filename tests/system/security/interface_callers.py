"""The same file operations through every interface, on a cluster with access control."""

import base64
import errno
import http.client
import json
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any, NamedTuple, Protocol
from urllib.parse import urlsplit
from xml.etree import ElementTree

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from raftfs import Client, Node, NodeConfig
from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.client.caller_authenticator import CallerAuthenticator
from raftfs.client.options import Options
from raftfs.common.http import header_names
from raftfs.common.net.tokens import s3_token
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.config import FrontendConfig, MemberConfig, RaftTimes
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from raftfs.interfaces.s3.server import S3Config, S3Server
from raftfs.interfaces.webdav.server import WebdavConfig, WebdavServer
from raftfs.server.frontend import Frontend
from raftfs.testing.ports import free_ports
from raftfs.testing.processes import raftfs_command
from raftfs_cli.main import run
from raftfs_cli.terminal.exit_codes import DENIED
from tests.support.clusters import SMALL_RESERVE_BYTES
from tests.system.security.token_requests import AUTH, ROOT

GRANTS = {
    "none": [],
    "reader of a part": ["reader:/a/b"],
    "writer of a part": ["writer:/a/b"],
    "reader": ["reader:/"],
    "writer": ["writer:/"],
    "administrator": ["admin:/"],
    "expired": ["admin:/"],
    "revoked": ["admin:/"],
}
FILES = ("/a/b/f", "/a/c/f", "/d/f")

INTERFACES = ("node", "frontend", "dashboard", "s3", "webdav", "command")


class Rejected(Exception):
    """The interface denied permission."""


class Interface(Protocol):
    """One caller's operations through one interface. Each raises Rejected if permission is denied."""

    def read(self, path: str) -> bytes: ...
    def write(self, path: str) -> None: ...
    def remove(self, path: str) -> None: ...
    def names(self, path: str) -> set[str]: ...


class Key(NamedTuple):
    """A token's name and its S3 secret key."""

    name: str
    secret: str

    @property
    def token(self) -> str:
        return s3_token(self.secret)


class Http:
    """Sends requests to a server with fixed headers."""

    def __init__(self, url: str, **headers: str) -> None:
        self.url, self.headers = url, {name.replace("_", "-"): value for name, value in headers.items()}

    def send(self, method: str, target: str, body: bytes | None = None, **headers: str) -> bytes:
        host = urlsplit(self.url)
        with closing(http.client.HTTPConnection(host.hostname or "", host.port, timeout=60)) as connection:
            connection.request(method, target, body, self.headers | headers)
            response = connection.getresponse()
            content = response.read()
        if response.status in (401, 403):
            raise Rejected(content)
        assert response.status < 300, (method, target, response.status, content)
        return content


class Api(Http):
    def __init__(self, url: str, key: Key) -> None:
        super().__init__(url, Authorization=f"Bearer {key.token}")

    def read(self, path: str) -> bytes:
        return self.send("GET", f"/v1/files{path}")

    def write(self, path: str) -> None:
        self.send("PUT", f"/v1/files{path}", b"new")

    def remove(self, path: str) -> None:
        self.send("DELETE", f"/v1/files{path}")

    def names(self, path: str) -> set[str]:
        return {entry["name"] for entry in json.loads(self.send("GET", f"/v1/dirs{path}"))["entries"]}


class Dashboard(Api):
    """Sends requests as the dashboard's page does, which lets the browser download files directly."""

    def __init__(self, url: str, key: Key) -> None:
        super().__init__(url, key)
        self.headers |= {"Origin": url, "Sec-Fetch-Site": "same-origin"}
        self._download = Http(url, Cookie=f"{header_names.DOWNLOAD_COOKIE}={key.token}")

    def read(self, path: str) -> bytes:
        return self._download.send("GET", f"/v1/files{path}")


class Webdav(Http):
    def __init__(self, url: str, key: Key) -> None:
        super().__init__(url, Authorization=f"Basic {base64.b64encode(f'x:{key.token}'.encode()).decode()}")

    def read(self, path: str) -> bytes:
        return self.send("GET", path)

    def write(self, path: str) -> None:
        self.send("PUT", path, b"new")

    def remove(self, path: str) -> None:
        self.send("DELETE", path)

    def names(self, path: str) -> set[str]:
        """PROPFIND and the HTML listing must show the same names."""
        found = ElementTree.fromstring(self.send("PROPFIND", path, Depth="1"))
        listed = {(each.text or "").strip("/").rpartition("/")[2] for each in found.iter("{DAV:}href")}
        listed.discard(path.strip("/").rpartition("/")[2])
        page = self.send("GET", path).decode()
        assert all(f">{name}" in page for name in listed)
        assert page.count("<li>") == len(listed)
        return listed


class S3:
    def __init__(self, url: str, key: Key) -> None:
        config = Config(retries={"max_attempts": 0}, s3={"addressing_style": "path"})
        self._client: Any = boto3.client(
            "s3",
            endpoint_url=url,
            region_name="us-east-1",
            aws_access_key_id=key.name,
            aws_secret_access_key=key.secret,
            config=config,
        )

    def _call(self, call: Callable[[], Any]) -> Any:
        try:
            return call()
        except ClientError as error:
            if error.response["ResponseMetadata"]["HTTPStatusCode"] in (401, 403):
                raise Rejected(str(error)) from None
            raise

    def _locate(self, path: str) -> dict[str, str]:
        _, bucket, key = path.split("/", 2)
        return {"Bucket": bucket, "Key": key}

    def read(self, path: str) -> bytes:
        found: bytes = self._call(lambda: self._client.get_object(**self._locate(path))["Body"].read())
        return found

    def write(self, path: str) -> None:
        self._call(lambda: self._client.put_object(**self._locate(path), Body=b"new"))

    def remove(self, path: str) -> None:
        self._call(lambda: self._client.delete_object(**self._locate(path)))

    def names(self, path: str) -> set[str]:
        if path == "/":
            return {each["Name"] for each in self._call(self._client.list_buckets)["Buckets"]}
        bucket, _, folder = path[1:].partition("/")
        prefix = f"{folder}/" if folder else ""
        found = self._call(lambda: self._client.list_objects_v2(Bucket=bucket, Prefix=prefix, Delimiter="/"))
        keys = [each["Key"] for each in found.get("Contents", ())]
        keys += [each["Prefix"] for each in found.get("CommonPrefixes", ())]
        return {key.removeprefix(prefix).rstrip("/") for key in keys if key != prefix}


class Cli:
    """Runs the CLI in this process."""

    def __init__(self, url: str, key: Key, capture: pytest.CaptureFixture[str]) -> None:
        self._before, self._capture = ["--endpoint", url, "--token", key.token], capture

    def _run(self, *words: str) -> str:
        self._capture.readouterr()
        code = run([*self._before, *words])
        out, err = self._capture.readouterr()
        if code == DENIED:
            raise Rejected(err)
        assert code == 0, (words, out, err)
        return out

    def read(self, path: str) -> bytes:
        return self._run("cat", path).encode()

    def write(self, path: str) -> None:
        self._run("put", __file__, path)

    def remove(self, path: str) -> None:
        self._run("rm", path)

    def names(self, path: str) -> set[str]:
        return {line.rstrip("/").rpartition("/")[2] for line in self._run("ls", path).splitlines()}


class Mount:
    """Accesses files through a FUSE mount. A client without any permissions cannot mount."""

    def __init__(self, url: str, key: Key, folder: Path) -> None:
        token = folder / f"{key.name}.token"
        token.write_text(key.token)
        self._top = folder / key.name
        self._top.mkdir()
        command = [*raftfs_command(), "mount", "--foreground", url, str(self._top), "-o", f"token=@{token}"]
        self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL)
        while not os.path.ismount(self._top) and self.process.poll() is None:
            time.sleep(0.02)
        self._is_rejected = self.process.poll() == DENIED
        assert self._is_rejected or self.process.poll() is None

    def _call(self, call: Callable[[Path], Any], path: str) -> Any:
        if self._is_rejected:
            raise Rejected
        try:
            return call(self._top / path[1:])
        except PermissionError as error:
            raise Rejected from error
        except OSError as error:
            if error.errno != errno.EROFS:
                raise
            raise Rejected from error

    def read(self, path: str) -> bytes:
        found: bytes = self._call(Path.read_bytes, path)
        return found

    def write(self, path: str) -> None:
        self._call(lambda file: file.write_bytes(b"new"), path)

    def remove(self, path: str) -> None:
        self._call(Path.unlink, path)

    def names(self, path: str) -> set[str]:
        return set(self._call(os.listdir, path))

    def unmount(self) -> None:
        self.process.terminate()
        self.process.wait()


class Servers(NamedTuple):
    node: str
    frontend: str
    s3: str
    webdav: str
    keys: dict[str, Key]


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Servers]:
    http_port, peer, front = free_ports(3)
    member = MemberConfig(id="n1", peer=f"127.0.0.1:{peer}", url=f"http://127.0.0.1:{http_port}")
    config = NodeConfig(
        id="n1",
        cluster_id="ways",
        data_dir=tmp_path_factory.mktemp("node") / "n1",
        members=[member],
        auth=AUTH,
        times=RaftTimes(heartbeat_ms=20, election_timeout_ms_min=100, election_timeout_ms_max=200),
        reserve_bytes=SMALL_RESERVE_BYTES,
    )
    with ExitStack() as stack:
        thread = EventLoopThread()
        stack.callback(thread.stop)

        def serve(server: Any) -> str:
            thread.run(server.__aenter__())
            stack.callback(lambda: thread.run(server.__aexit__(None, None, None)))
            return str(server.url)

        node = serve(Node(config))
        frontend = serve(Frontend(FrontendConfig(listen=f"127.0.0.1:{front}", nodes=[node])))
        s3 = serve(S3Server(S3Config("127.0.0.1:0"), AccessKeyCache(Options((node,), token=ROOT))))
        webdav = serve(WebdavServer(WebdavConfig("127.0.0.1:0"), CallerAuthenticator(Options((node,)))))
        fs = stack.enter_context(Client(node, token=ROOT))
        while fs.admin.cluster.status().format != FORMAT_VERSION:
            pass
        for file in FILES:
            fs.write(file, file.encode(), parents=True)
        keys = {}
        for kind, grants in GRANTS.items():
            name = kind.replace(" ", "-")
            expires_s = 0.001 if kind == "expired" else None
            keys[kind] = Key(name, fs.admin.tokens.create(name, grants, s3=True, expires_s=expires_s))
        fs.admin.tokens.revoke("revoked")
        yield Servers(node, frontend, s3, webdav, keys)


@pytest.fixture
def enter(servers: Servers, capfd: pytest.CaptureFixture[str]) -> Callable[[str, str], Interface]:
    def enter(way: str, right: str) -> Interface:
        key = servers.keys[right]
        match way:
            case "node":
                return Api(servers.node, key)
            case "frontend":
                return Api(servers.frontend, key)
            case "dashboard":
                return Dashboard(servers.frontend, key)
            case "s3":
                return S3(servers.s3, key)
            case "webdav":
                return Webdav(servers.webdav, key)
            case _:
                return Cli(servers.frontend, key, capfd)

    return enter
