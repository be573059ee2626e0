"""The systemd unit of docs/getting-started/production.md is valid, and its command behaves as systemd expects."""

import shlex
import shutil
import signal
import socket
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import boto3
import pytest

from raftfs.testing.ports import free_ports
from raftfs_cli.terminal import exit_codes
from tests.docs.conftest import code_blocks
from tests.support.clusters import WAIT_S_MAX, wait_until
from tests.support.host_resources import skip_unsupported
from tests.support.included_files import read_with_includes
from tests.support.processes import background_process
from tests.support.repository import ROOT

PAGE = ROOT / "docs" / "getting-started" / "production.md"
NODE_UNIT = ROOT / "deploy/examples/systemd/raftfs-node.service"
PROGRAM = str(Path(sys.executable).with_name("raftfs"))
SECRET = "0123456789abcdef"
RESTART_BACKOFF = ("RestartSteps", "RestartMaxDelaySec")
"""The settings that systemd ignores with a warning before version 254."""


def read_files(state_directory: Path) -> tuple[str, str]:
    """Return the page's environment file, and the unit followed by its drop-in, with the paths of this installation."""
    variables, drop_in = (block.text for block in code_blocks(read_with_includes(PAGE)) if block.language == "ini")
    unit = NODE_UNIT.read_text(encoding="utf-8") + drop_in
    return variables, unit.replace("/usr/bin/raftfs", PROGRAM).replace("/var/lib/raftfs", str(state_directory))


def parse_assignments(text: str) -> dict[str, str]:
    return dict(line.split("=", 1) for line in text.splitlines() if "=" in line)


def test_systemd_accepts_the_unit_without_warnings(tmp_path: Path) -> None:
    if shutil.which("systemd-analyze") is None:
        skip_unsupported("that systemd accepts the unit: there is no systemd-analyze")
    _, unit = read_files(tmp_path)
    file = tmp_path / "raftfs.service"
    file.write_text(unit, encoding="utf-8")
    done = subprocess.run(["systemd-analyze", "verify", file], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    # The machine's other units may have warnings of their own.
    warnings = [line for line in done.stderr.splitlines() if file.name in line]
    assert [line for line in warnings if not any(setting in line for setting in RESTART_BACKOFF)] == []


@pytest.mark.cluster
def test_command_of_the_unit_reports_readiness_reloads_and_stops(tmp_path: Path) -> None:
    variables, unit = read_files(tmp_path)
    settings = parse_assignments(unit)
    api_port, s3_port, peer_port = free_ports(3)
    command = shlex.split(settings["ExecStart"])
    command += [f"--listen=127.0.0.1:{api_port}", f"--s3-listen=127.0.0.1:{s3_port}", f"--peer-port={peer_port}"]
    environment = parse_assignments(variables) | {"HOME": str(tmp_path)}

    # Whoever forgets to fill in the secret gets neither an open server nor a restart loop.
    unedited = subprocess.run(command, env=environment, capture_output=True, timeout=WAIT_S_MAX, check=False)
    assert unedited.returncode == exit_codes.USAGE
    assert str(exit_codes.USAGE) in settings["RestartPreventExitStatus"].split()

    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(f"\0raftfs-test-{api_port}")
        systemd.settimeout(WAIT_S_MAX)
        environment |= {"RAFTFS_S3_SECRET": SECRET, "NOTIFY_SOCKET": f"@raftfs-test-{api_port}"}
        environment["WATCHDOG_USEC"] = str(int(settings["WatchdogSec"]) * 1_000_000)
        with background_process(command, env=environment, cwd="/", stdin=subprocess.DEVNULL) as server:
            while b"READY=1" not in systemd.recv(4096):
                pass
            while b"WATCHDOG=1" not in systemd.recv(4096):
                pass
            s3 = boto3.client(
                "s3",
                endpoint_url=f"http://127.0.0.1:{s3_port}",
                region_name="us-east-1",
                aws_access_key_id=environment["RAFTFS_S3_KEY"],
                aws_secret_access_key=SECRET,
            )
            wait_until("the S3 port is open", lambda: accepts_connections(s3_port))
            with closing(s3):
                s3.put_object(Bucket="uploads", Key="a", Body=b"kept")
                server.send_signal(signal.SIGHUP)
                assert s3.get_object(Bucket="uploads", Key="a")["Body"].read() == b"kept"
            server.terminate()
            assert server.wait(WAIT_S_MAX) == 0
    assert (tmp_path / "store" / "token").is_file()


def accepts_connections(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
