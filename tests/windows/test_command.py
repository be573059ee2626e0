"""The command on Windows: standard streams, code pages, and what is not available."""

import subprocess
import sys

import pytest

from raftfs import Client
from raftfs.testing.processes import raftfs_command
from raftfs_cli.terminal.exit_codes import BROKEN_PIPE, FAILURE, USAGE
from tests.windows.conftest import Run


@pytest.mark.parametrize("repeats", [1, 500_000])
def test_standard_streams_are_binary(fs: Client, process: Run, repeats: int) -> None:
    data = b"\r\n\n\x1a\xff\0" * repeats
    process("put", "-", "/a", stdin=data)
    process("append", "-", "/a", stdin=data)
    assert fs.read("/a") == process("cat", "/a").stdout == 2 * data


def test_redirected_output_is_utf_8(fs: Client, process: Run) -> None:
    fs.write("/d/größe 日本語", b"", parents=True)
    assert process("ls", "/d").stdout.decode() == "größe 日本語\r\n"
    assert "└── größe 日本語" in process("tree", "/d").stdout.decode()


@pytest.mark.parametrize("line", ["cat /small", "cat /large", "ls -l /"])
def test_closed_pipe_ends_the_command_quietly(fs: Client, line: str) -> None:
    fs.write("/small", b"x")
    fs.write("/large", bytes(5_000_000))
    pipe = subprocess.PIPE
    with subprocess.Popen([*raftfs_command(), *line.split()], stdin=pipe, stdout=pipe, stderr=pipe) as command:
        command.stdout.close()
        assert (command.stderr.read(), command.wait()) == (b"", BROKEN_PIPE)


def test_doctor_checks_the_cluster(raftfs: Run) -> None:
    assert b"the cluster has a single member" in raftfs("doctor", code=FAILURE).stdout


@pytest.mark.parametrize(
    ("line", "says"),
    [
        ("mount files", "FUSE mounts require Linux"),
        ("lease run name true", "`raftfs lease run` requires Linux"),
        ("dev up", "`raftfs dev` requires Linux or macOS"),
        ("node run --config node.toml", "`raftfs node` requires Linux or macOS"),
        ("frontend run --listen 127.0.0.1:1 --node http://127.0.0.1:2", "`raftfs frontend` requires Linux or macOS"),
        ("s3 run", "`raftfs s3` requires Linux or macOS"),
        ("webdav run", "`raftfs webdav` requires Linux or macOS"),
    ],
)
def test_unavailable_command_names_the_required_platform(raftfs: Run, line: str, says: str) -> None:
    assert raftfs(*line.split(), code=USAGE).stderr.decode().startswith(f"raftfs: {says}")


def test_local_cluster_names_the_required_platform() -> None:
    program = "import raftfs; raftfs.Client, raftfs.AsyncClient, raftfs.errors; raftfs.LocalCluster"
    done = subprocess.run([sys.executable, "-c", program], input="", capture_output=True, text=True, check=False)
    assert "raftfs.LocalCluster requires Linux or macOS" in done.stderr.splitlines()[-1]


def test_help_lists_all_commands(raftfs: Run) -> None:
    done = raftfs("help", "all")
    assert (b" mount " in done.stdout, done.stderr) == (True, b"")
