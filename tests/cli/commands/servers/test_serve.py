"""``raftfs serve`` as real processes: the first start, restarts, failures, and growth to three nodes."""

import json
import os
import re
import shutil
import signal
import subprocess
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Any

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from raftfs import Client, errors
from raftfs.common.net.tokens import make_token
from raftfs.copying import backup
from raftfs.copying.backup.archive.contents import BackupContents
from raftfs.copying.backup.archive.sealed_secrets import unseal
from raftfs.copying.portable.omissions import Omissions
from raftfs.testing.ports import free_ports, is_port_free
from raftfs.testing.processes import raftfs_command, raftfs_environment
from raftfs_cli.main import run
from raftfs_cli.provisioning.environment import load_desired_state
from raftfs_cli.provisioning.standalone import StoreDirectory
from raftfs_cli.terminal import exit_codes
from tests.docs.conftest import code_blocks
from tests.support.clusters import WAIT_S_MAX, wait_until
from tests.support.repository import ROOT

VARIABLES = {"RAFTFS_S3_KEY": "my_app", "RAFTFS_S3_SECRET": "first secret", "RAFTFS_BUCKETS": "uploads, logs"}


class Store:
    """A running ``raftfs serve`` on free ports, with ``folder`` as its working directory."""

    def __init__(self, folder: Path, *options: str, **variables: str) -> None:
        api, self.s3_port, peer = free_ports(3)
        self.url, self.s3_url = f"http://127.0.0.1:{api}", f"http://127.0.0.1:{self.s3_port}"
        self.token, self.log = f"@{folder}/store/token", folder / "log"
        addresses = [f"--listen=127.0.0.1:{api}", f"--s3-listen=127.0.0.1:{self.s3_port}", f"--peer-port={peer}"]
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(
                [*raftfs_command(), "serve", "--dir=store", "--exit-with-stdin", *addresses, *options],
                cwd=folder,
                env=raftfs_environment() | VARIABLES | variables,
                stdin=subprocess.PIPE,
                stderr=log,
            )

    def is_healthy(self) -> bool:
        assert self.process.poll() is None, self.log.read_text()
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with suppress(OSError), opener.open(f"{self.s3_url}/minio/health/cluster", timeout=WAIT_S_MAX):
            return True
        return False

    def s3(self, key: str = "my_app", secret: str = "first secret") -> Any:
        wait_until("the store is healthy", self.is_healthy)
        return boto3.client(
            "s3",
            endpoint_url=self.s3_url,
            region_name="us-east-1",
            aws_access_key_id=key,
            aws_secret_access_key=secret,
            config=Config(s3={"addressing_style": "path"}),
        )

    def announced_s3_url(self) -> str:
        headers = {"Authorization": f"Bearer {Path(self.token[1:]).read_text().strip()}"}
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(urllib.request.Request(f"{self.url}/v1/cluster/s3", headers=headers)) as response:
            return json.load(response)["url"]

    def stop(self) -> int:
        self.process.terminate()
        return self.process.wait(WAIT_S_MAX)


@pytest.fixture
def start() -> Iterator[Callable[..., Store]]:
    def start_store(folder: Path, *options: str, **variables: str) -> Store:
        store = Store(folder, *options, **variables)
        stack.enter_context(store.process)  # closes its standard input, and waits
        return store

    with ExitStack() as stack:
        yield start_store


def bucket_names(s3: Any) -> list[str]:
    return [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]]


@pytest.mark.cluster
def test_store_follows_its_environment_across_restarts(start: Callable[..., Store], tmp_path: Path) -> None:
    store = start(tmp_path, RAFTFS_S3_LIFECYCLE_DAY="10")
    assert bucket_names(store.s3()) == ["logs", "uploads"]
    assert "a day in lifecycle rules lasts only 10 seconds" in store.log.read_text()
    store.s3().put_object(Bucket="uploads", Key="a", Body=b"kept")
    with Client(store.url) as anonymous, pytest.raises(errors.Unauthorized):
        anonymous.read("/uploads/a")
    with Client(store.url, token=store.token) as fs:
        fs.write("/new", b"a file with the name of the next bucket")
    assert store.announced_s3_url() == store.s3_url
    assert [path for path in (tmp_path / "store").iterdir() if path.stat().st_mode & 0o077] == []
    assert "backup.key to a safe place" in store.log.read_text()
    identity = (tmp_path / "store/backup.key").rename(tmp_path / "backup.key")
    store.process.kill()
    wait_until("the gateway exits with its parent", lambda: is_port_free(store.s3_port))

    (tmp_path / "secret").write_text("second secret\n")
    changed = {"RAFTFS_S3_KEY": "other", "RAFTFS_S3_SECRET": "", "RAFTFS_S3_SECRET_FILE": "secret"}
    store = start(tmp_path, **changed, RAFTFS_BUCKETS="new", RAFTFS_S3_URL="https://s3.example.org")
    wait_until("the set-up fails", lambda: "/new: a file has this path" in store.log.read_text())
    assert not store.is_healthy()
    assert store.announced_s3_url() == "https://s3.example.org"
    with Client(store.url, token=store.token) as fs:
        assert fs.admin.tokens.list() == [], "the previous key is revoked although the set-up fails"
        fs.remove("/new")
        assert [member.url for member in fs.admin.cluster.status().members] == [store.url]
    s3 = store.s3("other", "second secret")
    assert bucket_names(s3) == ["logs", "new", "uploads"]
    assert s3.get_object(Bucket="uploads", Key="a")["Body"].read() == b"kept"
    with pytest.raises(ClientError, match="InvalidAccessKeyId"):
        store.s3().list_buckets()

    assert run(["backup", "create", str(tmp_path / "nightly"), "--endpoint", store.url, "--token", store.token]) == 0
    with closing(backup.open_source(tmp_path / "nightly")) as source, closing(BackupContents(source, None)) as saved:
        assert [token.name for token in unseal(saved.secrets, identity, Omissions()).tokens] == ["other"]

    log = store.log.read_text()
    assert "backup.key" not in log
    assert "second secret" not in log
    os.kill(int(re.findall(r"S3 gateway \(pid (\d+)\)", log)[0]), signal.SIGKILL)
    assert store.process.wait(WAIT_S_MAX) == exit_codes.FAILURE
    assert "the S3 gateway was killed by signal 9" in store.log.read_text()


@pytest.mark.cluster
def test_restart_revives_no_revoked_secret(start: Callable[..., Store], tmp_path: Path) -> None:
    (tmp_path / "apply.toml").write_text("""
        keys = [
            { id = "rotated", grants = ["reader:/"], secret_env = "ROTATED" },
            { id = "kept", grants = ["reader:/"], secret_env = "KEPT" },
        ]
        tokens = [{ name = "ci", grants = ["reader:/"], secret_env = "CI_TOKEN" }]
        users = [{ id = "ada", secret_env = "ADA" }]
        service_accounts = [{ id = "job", parent = "ada", secret_env = "JOB" }]
    """)
    secrets = {name: f"secret of {name}" for name in ("ROTATED", "KEPT", "ADA", "JOB")} | {"CI_TOKEN": make_token()}
    store = start(tmp_path, "--apply=apply.toml", **secrets)
    store.s3()
    with Client(store.url, token=store.token) as fs:
        fs.admin.tokens.revoke("my_app")
        fs.admin.tokens.revoke("ci")
        fs.admin.users.delete("ada")
        fs.admin.tokens.rotate("rotated", "its new secret")
    store.stop()

    store = start(tmp_path, "--apply=apply.toml", RAFTFS_S3_KEY="renamed", **secrets)
    assert bucket_names(store.s3("kept", "secret of KEPT")) == ["logs", "uploads"]
    with Client(store.url, token=store.token) as fs:
        assert [token.name for token in fs.admin.tokens.list()] == ["kept", "rotated"]
        assert fs.admin.tokens.s3_secret("rotated") == "its new secret"
    assert re.findall(r"(\w+) is not set up", store.log.read_text()) == ["ada", "ci", "job", "renamed", "rotated"]


@pytest.mark.deep
def test_only_a_valid_secret_survives_a_new_key_id_or_a_lost_record(
    start: Callable[..., Store], tmp_path: Path
) -> None:
    def restart(**variables: str) -> list[str]:
        """Return the names of the keys."""
        store = start(tmp_path, **variables)
        store.s3()
        with Client(store.url, token=store.token) as fs:
            names = [token.name for token in fs.admin.tokens.list()]
            if names == ["renamed"]:
                fs.admin.tokens.revoke("renamed")
        store.stop()
        return names

    assert restart() == ["my_app"]
    assert restart(RAFTFS_S3_KEY="renamed") == ["renamed"]
    (tmp_path / "store/accepted-secrets").unlink()
    assert restart(RAFTFS_S3_KEY="renamed") == []
    assert restart(RAFTFS_S3_KEY="renamed", RAFTFS_S3_SECRET="second secret") == ["renamed"]


@pytest.mark.deep
def test_store_grows_to_three_nodes_as_the_manual_says(
    start: Callable[..., Store], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    folders = [tmp_path / name for name in ("n1", "n2", "n3")]
    folders[0].mkdir()
    monkeypatch.chdir(folders[0])
    alone, content = start(folders[0]), os.urandom(300_000)
    alone.s3().put_object(Bucket="uploads", Key="a", Body=content)
    api, peer = free_ports(2)
    text = (ROOT / "docs/operations/single-server.md").read_text().partition("## Grow to three nodes")[2]
    text = text.replace("10.0.0.", "127.0.0.1").replace(":7400", f":{api}").replace(":7411", f":{peer}")
    prepare, config, serve, add = (block.text for block in code_blocks(text.replace("\n   ", "\n")))

    def follow(commands: str) -> str:
        for line in commands.splitlines():
            _, program, *words = line.split()
            for word in words if program == "export" else ():
                monkeypatch.setenv(*word.split("="))
            assert program == "export" or run(words) == 0
        return capfd.readouterr().out

    recipe, *_ = code_blocks((ROOT / "docs/operations/certificates.md").read_text().replace("10.0.0.", "127.0.0.1"))
    follow("\n".join(line for line in recipe.text.splitlines() if line.startswith("$")))
    config = config.replace("HASH", follow(prepare).split()[-1]) + "\nbackfill_period_s = 0.2\n"  # to save time
    for folder in folders[1:]:
        shutil.copytree("certs", folder / "certs")
        shutil.copytree("store", folder / "store", ignore=lambda _, names: set(names) - {"token"})
    for folder in folders:
        own = config.replace("n1", folder.name, 1).replace("certs/n1", f"certs/{folder.name}")
        (folder / "node.toml").write_text(own)
    assert alone.stop() == 0
    assert is_port_free(alone.s3_port)
    options = serve.replace("--dir store", "").split()[3:]  # ``Store`` passes that directory
    stores = [start(folder, *options) for folder in folders]
    wait_until("the first node serves S3 again", stores[0].is_healthy)
    follow(add)

    stores[0].process.kill()
    stores[1].s3().put_object(Bucket="uploads", Key="b", Body=b"without the first node")
    assert stores[2].s3().get_object(Bucket="uploads", Key="a")["Body"].read() == content
    forgetful = start(folders[0])
    assert forgetful.process.wait(WAIT_S_MAX) == exit_codes.USAGE
    assert "start it with --config" in forgetful.log.read_text()


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"RAFTFS_S3_KEY": "", "RAFTFS_S3_SECRET": ""}, "RAFTFS_S3_KEY and RAFTFS_S3_SECRET must be set"),
        ({"RAFTFS_S3_SECRET": "short"}, "RAFTFS_S3_SECRET: .* 8 to 128"),
        ({"RAFTFS_S3_KEY": "my app"}, "RAFTFS_S3_KEY must be 1 to 63"),
        ({"RAFTFS_S3_SECRET_FILE": "secret"}, "both RAFTFS_S3_SECRET and RAFTFS_S3_SECRET_FILE"),
        ({"RAFTFS_BUCKETS": "uploads:public"}, "'uploads:public' is not a bucket name"),
    ],
)
def test_invalid_variable_is_named(monkeypatch: pytest.MonkeyPatch, changes: dict[str, str], message: str) -> None:
    for name, value in (VARIABLES | changes).items():
        monkeypatch.setenv(name, value)
    with pytest.raises(errors.ConfigError, match=message):
        load_desired_state(None)


@pytest.mark.parametrize(("name", "message"), [("node.json", "raftfs node run"), (".minio.sys", "MinIO's data")])
def test_directory_of_another_server_is_left_alone(tmp_path: Path, name: str, message: str) -> None:
    (tmp_path / name).touch()
    with pytest.raises(errors.ConfigError, match=message):
        StoreDirectory(tmp_path).single_node_config("127.0.0.1:7400", "127.0.0.1:7411")
    assert os.listdir(tmp_path) == [name]
