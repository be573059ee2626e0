"""``raftfs dev`` in the foreground, detached, and controlled from another process."""

import json
import os
import shlex
import signal
import socket
import subprocess
from pathlib import Path

import pytest

from raftfs.testing import LocalCluster
from raftfs.testing.layout import ClusterLayout
from raftfs.testing.ports import free_block
from raftfs.testing.processes import raftfs_command
from raftfs_cli.terminal import exit_codes
from tests.cli.conftest import Raftfs
from tests.support.processes import background_process

pytestmark = pytest.mark.cluster


@pytest.fixture
def alone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty working directory, with no endpoints in the environment."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("RAFTFS_ENDPOINTS", raising=False)
    return tmp_path


def _raftfs(*words: str, code: int = 0) -> str:
    done = subprocess.run([*raftfs_command(), *words], capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == code, done.stderr
    return done.stdout


@pytest.mark.deep
def test_detached_cluster_is_controlled_with_dev_commands(alone: Path) -> None:
    port = free_block()
    options = ["--nodes", "3", "--dir", "d", "--port", str(port), "--set", "chunk_grace_s=7"]
    try:
        up = json.loads(_raftfs("dev", "up", *options, "--detach", "--json"))
        assert up["frontend"]["url"] == f"http://127.0.0.1:{port}"
        assert [node["url"] for node in up["nodes"]] == [f"http://127.0.0.1:{port + n}" for n in (1, 2, 3)]
        assert [node["peer"] for node in up["nodes"]] == [f"127.0.0.1:{port + 10 + n}" for n in (1, 2, 3)]
        assert set(up["nodes"][0]) == {"id", "pid", "url", "peer", "data_dir", "role"}
        assert "chunk_grace_s = 7" in (alone / "d" / "n1" / "raftfs.toml").read_text()
        again = json.loads(_raftfs("dev", "up", "--dir", "d", "--detach", "--json"))
        assert [node["pid"] for node in again["nodes"]] == [node["pid"] for node in up["nodes"]]
        assert _raftfs("dev", "kill", "n1", "--signal", "TERM", "--dir", "d") == "n1: sent SIGTERM\n"
        status = json.loads(_raftfs("dev", "status", "--dir", "d", "--json"))
        assert (status["nodes"][0]["pid"], status["nodes"][0]["role"]) == (None, None)
        _raftfs("dev", "kill", "n1", "--dir", "d", code=exit_codes.FAILURE)
        assert _raftfs("dev", "start", "n1", "--dir", "d").startswith("n1: running, pid ")
        assert "n1" in _raftfs("dev", "logs", "n1", "--dir", "d")
        assert _raftfs("dev", "status", "--dir", "d").splitlines()[0].split() == ["NAME", "PID", "STATE", "URL", "DATA"]
    finally:
        _raftfs("dev", "down", "--dir", "d")
    assert all(LocalCluster.open("d").process(name) is None for name in ("n1", "n2", "n3", "frontend"))
    assert _raftfs("dev", "down", "--dir", "d") == "nothing was running\n"


@pytest.mark.sample(1)
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_foreground_cluster_stops_on_a_signal(alone: Path, number: signal.Signals) -> None:
    port = free_block()
    words = ["dev", "up", "--nodes", "1", "--port", str(port)]
    with background_process(
        [*raftfs_command(), *words], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as child:
        assert child.stdout is not None
        shown = []
        for line in child.stdout:
            shown.append(line)
            if line.startswith("Ctrl-C"):
                break
        assert any(line.startswith(f"  export RAFTFS_ENDPOINTS=http://127.0.0.1:{port}") for line in shown)
        cluster = LocalCluster.open(".raftfs-dev")
        _raftfs("dev", "up", code=exit_codes.CONFLICT)  # a running foreground cluster is not taken over
        cluster.kill("n1")
        cluster.start("n1")  # a server started by another process is stopped with the rest
        child.send_signal(number)
        out, err = child.communicate(timeout=60)
    assert (child.returncode, out) == (exit_codes.OK, "")
    assert f"{number.name}: stopping all servers ..." in err
    assert cluster.process("n1") is None
    assert cluster.process("frontend") is None


@pytest.mark.deep
def test_port_conflict_is_explained_with_a_working_fix(alone: Path) -> None:
    port = str(free_block())
    words = [*raftfs_command(), "dev", "up", "--nodes", "1", "--no-s3", "--detach", "--port"]
    subprocess.run([*words, port, "--dir", "the first"], check=True, capture_output=True)
    try:
        rejected = subprocess.run([*words, port, "--dir", "second"], capture_output=True, text=True, check=False)
        assert rejected.returncode == exit_codes.USAGE
        assert f"in use by the cluster in {alone}/the first" in rejected.stderr
        subprocess.run([*words, str(free_block()), "--dir", "second"], check=True, capture_output=True)
        _raftfs("dev", "down", "--dir", "second")
        advice = rejected.stderr.split("`")[1]
        assert shlex.split(advice)[:3] == ["raftfs", "dev", "down"]
        _raftfs(*shlex.split(advice)[1:])
        assert LocalCluster.open("the first").process("n1") is None
    finally:
        _raftfs("dev", "down", "--dir", "the first")
    with socket.create_server(("127.0.0.1", int(port))):
        rejected = subprocess.run([*words, port, "--dir", "third"], capture_output=True, text=True, check=False)
    assert f"stop it with `kill {os.getpid()}`" in rejected.stderr


def test_dev_commands_exit_as_not_found_without_a_cluster(alone: Path) -> None:
    for words in (["status"], ["down"], ["kill", "n1"], ["start", "n1"], ["logs"]):
        _raftfs("dev", *words, code=exit_codes.NOT_FOUND)


def test_node_and_frontend_run_until_a_signal(alone: Path) -> None:
    """``node run`` and ``frontend run`` as a service manager would use them."""
    layout = ClusterLayout.load_or_create(alone / "c", 1, None, {})
    layout.write()
    node = subprocess.Popen(
        [*raftfs_command(), "node", "run", "-c", "c/n1/raftfs.toml", "--log-format", "json"], stderr=subprocess.PIPE
    )
    words = ["frontend", "run", "--listen", layout.url.removeprefix("http://"), "--node", layout.node_url("n1")]
    frontend = subprocess.Popen([*raftfs_command(), *words], stderr=subprocess.PIPE)
    try:
        while (
            "hello"
            not in subprocess.run(
                [*raftfs_command(), "-e", layout.url, "put", "-", "/hello"],
                input=b"x",
                capture_output=True,
                check=False,
            ).stdout.decode()
        ):
            assert (node.poll(), frontend.poll()) == (None, None)
    finally:
        node.send_signal(signal.SIGTERM)
        frontend.send_signal(signal.SIGINT)
        _, node_log = node.communicate(timeout=60)
        _, frontend_log = frontend.communicate(timeout=60)
    assert (node.returncode, frontend.returncode) == (0, 0), (node_log, frontend_log)
    lines = [json.loads(line) for line in node_log.splitlines()]
    assert {line["server"] for line in lines} == {"n1"}
    assert b"SIGINT: stopping" in frontend_log


def test_frontend_reports_a_port_that_is_in_use(process: Raftfs, cluster: LocalCluster) -> None:
    listen = cluster.url.removeprefix("http://")
    done = process("frontend", "run", "--listen", listen, "--node", cluster.node_urls["n1"])
    assert done.code == exit_codes.FAILURE
    assert listen.rpartition(":")[2] in done.err.splitlines()[-1]


@pytest.mark.parametrize("nested", ["times.heartbeat_ms=2", "times.a.b=2"])
def test_setting_inside_a_value_that_is_not_a_table_is_a_usage_error(raftfs: Raftfs, alone: Path, nested: str) -> None:
    done = raftfs("dev", "up", "--dir", "d", "--set", "times=1", "--set", nested)
    assert done.code == exit_codes.USAGE
    assert "times is not a table" in done.err
    assert not (alone / "d").exists()
