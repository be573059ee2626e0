"""Typical workloads of real WebDAV clients, against a real cluster with access control."""

import os
import random
import re
import shutil
import signal
import subprocess
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from raftfs import LocalCluster
from raftfs.testing.ports import free_ports
from raftfs.testing.processes import raftfs_command, raftfs_environment
from tests.support.host_resources import MIB, memory_bytes, skip_unsupported

pytestmark = pytest.mark.cluster

LARGE = random.Random(1).randbytes(9_600_000)


class DavServers(NamedTuple):
    """``process`` serves plain HTTP at ``url``. A second process serves TLS at ``secure_url``."""

    cluster: LocalCluster
    process: subprocess.Popen[bytes]
    url: str
    secure_url: str
    password: str


def start_server(cluster: LocalCluster, *options: str) -> tuple[subprocess.Popen[bytes], str]:
    """Start a WebDAV server process, and return it with its address."""
    (port,) = free_ports(1)
    address = f"127.0.0.1:{port}"
    process = subprocess.Popen(
        [*raftfs_command(), "webdav", "run", "--listen", address, "--exit-with-stdin", *options],
        env=raftfs_environment() | cluster.environment,
        stdin=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )
    assert process.stderr is not None
    for line in process.stderr:
        if b"WebDAV server" in line:
            return process, address
    raise AssertionError(f"it ended with {process.wait()}")


@pytest.fixture(scope="module")
def server() -> Iterator[DavServers]:
    with LocalCluster(tls=True, auth=True) as cluster:
        assert cluster.ca is not None
        assert cluster.token is not None
        own = cluster.ca.parent / "frontend"
        clear, address = start_server(cluster)
        secure, secure_address = start_server(cluster, f"--tls-cert={own}.crt", f"--tls-key={own}.key")
        try:
            password = cluster.token.read_text().strip()
            yield DavServers(cluster, clear, f"http://{address}", f"https://{secure_address}", password)
        finally:
            for process in (clear, secure):
                process.send_signal(signal.SIGTERM)
            codes = [process.wait(timeout=60) for process in (clear, secure)]
            for process in (clear, secure):
                process.communicate()
            assert codes == [0, 0]


@pytest.fixture
def source(tmp_path: Path) -> Path:
    """A tree with unusual names, an empty file and a large file."""
    folder = tmp_path / "source"
    for name, data in {"a": b"a", "empty": b"", "odd näme/b c+d&e%20?#.txt": b"odd", "x/large": LARGE}.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(data)
    return folder


def require_program(program: str) -> None:
    if shutil.which(program) is None:
        skip_unsupported(f"{program} is not installed: scripts/packages.sh")


def run_shell(command: str, folder: Path, **variables: str) -> str:
    done = subprocess.run(
        ["bash", "-c", command],
        cwd=folder,
        env=os.environ | {"HOME": str(folder)} | variables,
        capture_output=True,
        text=True,
        timeout=600,
        check=False,
    )
    assert done.returncode == 0, done.stderr + done.stdout
    return done.stdout


def test_litmus_compliance_suite_passes(server: DavServers, tmp_path: Path) -> None:
    """litmus is the WebDAV server test suite by the author of neon."""
    require_program("litmus")
    output = run_shell(f"litmus --keep-going {server.url}/ anybody {server.password}", tmp_path)
    passed = [int(count) for count in re.findall(r"(\d+) passed, 0 failed", output)]
    assert (len(passed), sum(passed)) == (5, 104), output
    assert "WARNING" not in output, output


def test_rclone_syncs_moves_and_purges_a_tree(server: DavServers, source: Path, tmp_path: Path) -> None:
    require_program("rclone")
    remote = {
        "RCLONE_CONFIG_R_TYPE": "webdav",
        "RCLONE_CONFIG_R_URL": server.secure_url,
        "RCLONE_CONFIG_R_VENDOR": "other",
        "RCLONE_CONFIG_R_BEARER_TOKEN": server.password,
        "RCLONE_CA_CERT": str(server.cluster.ca),
    }
    run_shell("rclone sync source r:rclone/tree", tmp_path, **remote)
    run_shell("rclone check --download source r:rclone/tree", tmp_path, **remote)
    run_shell("rclone moveto r:rclone/tree r:rclone/moved", tmp_path, **remote)
    run_shell("rclone sync r:rclone/moved back", tmp_path, **remote)
    run_shell("diff -r source back", tmp_path)
    with server.cluster.client() as fs:
        assert fs.read("/rclone/moved/x/large") == LARGE
    run_shell("rclone purge r:rclone", tmp_path, **remote)


def test_curl_uploads_and_downloads_whole_files_and_ranges(server: DavServers, source: Path, tmp_path: Path) -> None:
    login = {"CURL": f"curl -sSf -u me:{server.password} --cacert {server.cluster.ca}", "URL": server.secure_url}
    run_shell("$CURL -T source/x/large $URL/curl", tmp_path, **login)
    run_shell("$CURL $URL/curl | cmp - source/x/large", tmp_path, **login)
    run_shell("$CURL -T - $URL/curl-chunked < source/x/large", tmp_path, **login)
    run_shell("$CURL -r 5000000- $URL/curl-chunked | cmp -i 0:5000000 - source/x/large", tmp_path, **login)


def test_davfs2_mount_can_copy_move_and_remove_files(server: DavServers, source: Path, tmp_path: Path) -> None:
    require_program("mount.davfs")
    folder, settings = tmp_path / "drive", tmp_path / "davfs2.conf"
    folder.mkdir()
    # Linux 6.16 and newer fail to list directories with davfs2's default buffer size.
    settings.write_text(f"secrets {tmp_path}/secrets\nbuf_size 64\n")
    (tmp_path / "secrets").write_text(f"{server.url}/ me {server.password}\n")
    (tmp_path / "secrets").chmod(0o600)
    mount = ["mount.davfs", f"{server.url}/", str(folder), "-o", f"conf={settings}"]
    mounted = subprocess.run(mount, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60, check=False)
    if not folder.is_mount():
        skip_unsupported(f"the drive as a folder; this user may not mount one: {mounted.stderr.strip()}")
    try:
        run_shell("cp -r source drive/davfs && mv drive/davfs/x drive/davfs/y && rm drive/davfs/a", tmp_path)
        assert sorted(os.listdir(folder / "davfs")) == ["empty", "odd näme", "y"]
    finally:
        run_shell("umount drive", tmp_path)  # this flushes pending uploads
    with server.cluster.client() as fs:
        assert fs.read("/davfs/y/large") == LARGE
        assert not [lease for lease in fs.leases.list() if lease.name.startswith("/davfs")]


def test_large_file_is_streamed_in_bounded_memory(server: DavServers, tmp_path: Path) -> None:
    size = 300 * MIB
    login = {"CURL": f"curl -sSf -u me:{server.password}", "URL": f"{server.url}/much"}
    run_shell(f"head -c {size} /dev/zero | $CURL -T - $URL", tmp_path, **login)
    run_shell(f"$CURL $URL | cmp - <(head -c {size} /dev/zero)", tmp_path, **login)
    assert memory_bytes(server.process.pid, "VmHWM") < 150 * MIB


def test_puts_survive_leader_failures_without_client_retries(server: DavServers) -> None:
    """Every acknowledged PUT, small or large, can be read back."""
    with server.cluster.killing_leaders(every_s=1.0) as killed:
        iteration = 0
        while len(killed) < 3:
            iteration += 1
            for name, data in ((f"small-{iteration}", b"%d" % iteration), ("large", LARGE)):
                url = f"{server.url}/deaths-{name}"
                headers = {"Authorization": f"Bearer {server.password}"}
                with urllib.request.urlopen(urllib.request.Request(url, data, headers, method="PUT")) as response:
                    assert response.status in (201, 204)
                with urllib.request.urlopen(urllib.request.Request(url, None, headers)) as response:
                    assert response.read() == data


@pytest.mark.parametrize(
    ("listen", "words"),
    [("0.0.0.0", "enable TLS with --tls-cert and --tls-key, or pass --insecure"), ("http://127.0.0.1", "host:port")],
)
def test_insecure_or_malformed_listen_address_is_rejected(listen: str, words: str) -> None:
    (port,) = free_ports(1)
    command = [*raftfs_command(), "webdav", "run", "--exit-with-stdin", "--listen", f"{listen}:{port}"]
    done = subprocess.run(
        command, env=raftfs_environment(), stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
    )
    assert (done.returncode, words in done.stderr) == (2, True), done.stderr
