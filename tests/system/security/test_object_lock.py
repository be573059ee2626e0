"""On no interface can a root token destroy a version that is retained in compliance mode."""

import errno
import json
import os
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

import pytest
from fsspec import filesystem

from raftfs import Client, Entry, errors
from tests.interfaces.mount.conftest import MountProcess, skip_unless_mountable
from tests.system.security.interface_callers import S3, Api, Cli, Key, Rejected, Servers, Webdav, servers
from tests.system.security.token_requests import ROOT

__all__ = ["servers"]  # a fixture

DATA = b"the only copy"


class RootKey(Key):
    @property
    def token(self) -> str:
        return ROOT


ROOT_KEY = RootKey("root", "")


class Vault(NamedTuple):
    """A directory with a default retention in compliance mode, and the first version of its file."""

    servers: Servers
    fs: Client
    path: str
    file: Entry


@pytest.fixture
def vault(servers: Servers, request: pytest.FixtureRequest) -> Iterator[Vault]:
    """Afterwards, the file must have been deleted, but its locked version must be intact."""
    path = f"/{request.node.name.split('_')[1]}-vault"
    with Client(servers.node, token=ROOT) as fs:
        fs.admin.cluster.set_settings({"history_age_s": 0, "history_versions": 0})
        fs.mkdir(path)
        fs.admin.retention.enable(path, "compliance", days=1)
        file = fs.write(f"{path}/f", DATA, metadata={"s3:tags": "a=b", "user.key": "1"})
        lock = fs.stat(file.path).object_lock
        yield Vault(servers, fs, path, file)
        assert not fs.exists(file.path)
        version = fs.history.list(file.path).versions[-1]
        assert (version.revision, version.object_lock) == (file.revision, lock)
        assert fs.read(file.path, revision=version.at) == DATA


def _assert_rejected(*attempts: Callable[[], object], error: type[Exception] = Rejected, match: str = "") -> None:
    for attempt in attempts:
        with pytest.raises(error, match=match or "compliance|object lock|locked"):
            attempt()


def test_http_cannot_destroy_a_locked_version(vault: Vault) -> None:
    api, path, revision = Api(vault.servers.frontend, ROOT_KEY), vault.file.path, vault.file.revision

    def post(route: str, **body: object) -> None:
        api.send("POST", f"/v1/{route}", json.dumps(body).encode())

    api.write(path)
    api.remove(path)
    _assert_rejected(
        lambda: post("forget", path=path, revisions=[revision], bypass_governance=True, as_replicator=True),
        lambda: post("retention", path=path, revision=revision, bypass_governance=True),
        lambda: post("rename", source=vault.path, target="/moved"),
        lambda: post("copy", source="/d", target=vault.path, replace=True),
        lambda: post("transactions", do=[{"op": "remove", "path": vault.path, "recursive": True}]),
        lambda: api.send("DELETE", f"/v1/dirs{vault.path}?recursive"),
        match="object_locked",
    )


def test_library_cannot_destroy_a_locked_version(vault: Vault, tmp_path: Path) -> None:
    fs, path, revision = vault.fs, vault.file.path, vault.file.revision
    fsspec_fs = filesystem("raftfs", endpoints=vault.servers.node, token=ROOT, skip_instance_cache=True)
    fs.admin.retention.enable(vault.path)
    (tmp_path / "f").mkdir()
    (tmp_path / "other").write_bytes(b"x")
    _assert_rejected(
        lambda: fs.history.delete(path, revision, bypass_governance=True),
        lambda: fs.admin.retention.set(path, "governance", 2**42, bypass_governance=True),
        lambda: fs.set_metadata(path, {"user.key": None}),
        lambda: fs.trash.restore("/d", vault.path, replace=True, revision=fs.revision()),
        lambda: fsspec_fs.rm(vault.path, recursive=True),
        lambda: fsspec_fs.mv(vault.path, "/moved"),
        error=errors.ObjectLocked,
    )
    fs.sync.put(tmp_path, vault.path, delete=True)
    fs.rmdir(path)


def test_command_cannot_destroy_a_locked_version(vault: Vault, capfd: pytest.CaptureFixture[str]) -> None:
    cli, path, revision = Cli(vault.servers.frontend, ROOT_KEY, capfd), vault.file.path, str(vault.file.revision)
    cli.write(path)
    cli.remove(path)
    _assert_rejected(
        lambda: cli._run("history", "delete", path, "--revision", revision, "--bypass-governance"),
        lambda: cli._run("retention", "set", path, "none", "--revision", revision, "--bypass-governance"),
        lambda: cli._run("rm", "-r", vault.path),
        lambda: cli._run("mv", vault.path, "/moved"),
    )


def test_s3_cannot_destroy_a_locked_version(vault: Vault) -> None:
    """A root token is no S3 key, so this uses the strongest key, which has ``admin:/``."""
    s3, bucket = S3(vault.servers.s3, vault.servers.keys["administrator"]), vault.path[1:]
    boto = s3._client
    version = {"Bucket": bucket, "Key": "f", "VersionId": boto.head_object(Bucket=bucket, Key="f")["VersionId"]}
    s3.write(vault.file.path)
    s3.remove(vault.file.path)
    _assert_rejected(
        lambda: s3._call(lambda: boto.delete_object(**version, BypassGovernanceRetention=True)),
        lambda: s3._call(lambda: boto.put_object_retention(**version, Retention={}, BypassGovernanceRetention=True)),
        match="AccessDenied",
    )
    _assert_rejected(lambda: boto.delete_bucket(Bucket=bucket), error=boto.exceptions.ClientError, match="NotEmpty")


def test_webdav_cannot_destroy_a_locked_version(vault: Vault) -> None:
    dav = Webdav(vault.servers.webdav, ROOT_KEY)
    dav.write(vault.file.path)
    dav.remove(vault.file.path)
    _assert_rejected(
        lambda: dav.remove(vault.path),
        lambda: dav.send("MOVE", vault.path, Destination="/moved"),
        lambda: dav.send("COPY", "/d", Destination=vault.path),
        lambda: dav.send("COPY", "/d/f", Destination=vault.path),
    )


@pytest.fixture
def mountable() -> None:
    """Skip before ``vault`` is set up, whose teardown expects that the test has run."""
    skip_unless_mountable()


@pytest.mark.cluster
def test_mount_cannot_destroy_a_locked_version(mountable: None, vault: Vault, tmp_path: Path) -> None:
    (tmp_path / "token").write_text(ROOT)
    mount = MountProcess(tmp_path / "mount", vault.servers.node, "-o", f"token=@{tmp_path / 'token'},link=copy")
    try:
        directory = mount.directory / vault.path[1:]
        script = "echo more >> f; echo X | dd of=f conv=notrunc,fsync; cp -p f g; ln g h; chmod 600 h; : > f; mv h f"
        # Not cwd=: Debian 12's Python holds the GIL until the child has started, and the node runs in this process.
        subprocess.run(["sh", "-ec", f'cd "$0"; {script}; rm f g', directory], check=True)
        for attempt in (directory.rmdir, lambda: os.rename(directory, mount.directory / "moved")):
            with pytest.raises(PermissionError) as rejection:
                attempt()
            assert rejection.value.errno == errno.EPERM
    finally:
        mount.stop()


@pytest.mark.deep
def test_oversized_rename_on_a_mount_fails_with_exdev(mountable: None, vault: Vault, tmp_path: Path) -> None:
    vault.fs.remove(vault.file.path)
    vault.fs.mkdir("/tree/0", parents=True)
    for number in range(1, 15):  # each copy doubles the tree, up to 32,768 entries
        vault.fs.copy("/tree", "/half")
        vault.fs.rename("/half", f"/tree/{number}")
    (tmp_path / "token").write_text(ROOT)
    mount = MountProcess(tmp_path / "mount", vault.servers.node, "-o", f"token=@{tmp_path / 'token'}")
    try:
        with pytest.raises(OSError, match=os.strerror(errno.EXDEV)):
            os.rename(mount.directory / "tree", mount.directory / vault.path[1:] / "tree")
    finally:
        mount.stop()
