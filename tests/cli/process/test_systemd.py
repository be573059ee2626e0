"""systemd notifications, sent by real servers to real datagram sockets."""

import os
import secrets
import signal
import subprocess
import sys
import threading
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
import tomli_w

from raftfs.errors import ConfigError
from raftfs.testing.processes import raftfs_command, raftfs_environment
from raftfs_cli.process.systemd import SystemdNotifier
from tests.cli.process.fake_systemd import WAIT_S_MAX, FakeSystemd
from tests.support.clusters import SMALL_RESERVE_BYTES
from tests.support.ports import free_address

pytestmark = pytest.mark.cluster

SILENCE_S = 1.0  # ten times the ping interval of a healthy server in these tests


@pytest.fixture(params=["path", "abstract"])
def manager(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[FakeSystemd]:
    name = str(tmp_path / "notify") if request.param == "path" else f"@raftfs-test-{secrets.token_hex(8)}"
    manager = FakeSystemd(name)
    yield manager
    manager.close()


def start_process(words: list[str], manager: FakeSystemd, **more: str) -> subprocess.Popen[bytes]:
    environment = raftfs_environment() | {"NOTIFY_SOCKET": manager.name, "WATCHDOG_USEC": "300000"} | more
    return subprocess.Popen(words, env=environment, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE)


def stop_process(process: subprocess.Popen[bytes], number: signal.Signals = signal.SIGTERM) -> bytes:
    process.send_signal(number)
    return process.communicate(timeout=WAIT_S_MAX)[1]


@pytest.mark.sample(1)
def test_node_reports_readiness_leadership_watchdog_pings_and_shutdown(manager: FakeSystemd, tmp_path: Path) -> None:
    url = f"http://{free_address()}"
    config = tmp_path / "node.toml"
    member = {"id": "n1", "peer": free_address(), "url": url}
    config.write_text(
        tomli_w.dumps(
            {
                "id": "n1",
                "cluster_id": "c",
                "data_dir": str(tmp_path / "data"),
                "reserve_bytes": SMALL_RESERVE_BYTES,
                "members": [member],
            }
        )
    )
    words = [*raftfs_command(), "node", "run", "--config", str(config)]
    process = start_process(words, manager)
    try:
        assert manager.receive() == ["READY=1"]  # before anything else
        with urllib.request.urlopen(f"{url}/livez", timeout=WAIT_S_MAX) as response:
            assert response.status == 200
        # A status is sent only once, possibly with the first watchdog ping. The pings continue.
        assert "n1 of c" in manager.receive_until(lambda line: line.startswith("STATUS=") and "leader, term" in line)
        manager.receive_until(lambda line: line == "WATCHDOG=1")
    finally:
        stderr = stop_process(process)
    assert process.returncode == 0, stderr.decode()
    manager.receive_until(lambda line: line == "STOPPING=1")


@pytest.mark.sample(1)
def test_frontend_reports_readiness_and_status(manager: FakeSystemd) -> None:
    words = [*raftfs_command(), "frontend", "run", "--listen", free_address(), "--node", f"http://{free_address()}"]
    process = start_process(words, manager)
    try:
        assert manager.receive() == ["READY=1"]
        assert "leader unknown" in manager.receive_until(lambda line: line.startswith("STATUS="))
    finally:
        stop_process(process)


SERVER = """
import asyncio, sys, time
from raftfs_cli.process.serving import serve

class Server:
    loading = sys.argv[1] == "load"
    async def __aenter__(self):
        print("starts", file=sys.stderr, flush=True)
        while self.loading:
            await asyncio.sleep(0.01)
        await asyncio.sleep(0.3 if sys.argv[1] == "slow" else 0)
        return self
    async def __aexit__(self, *error):
        pass
    def describe(self):
        self.loading = False
        return "as ever" if sys.argv[1] != "defect" else 1 / 0
    def reload(self):
        print("reloaded", file=sys.stderr)

async def end(server):
    if sys.argv[1] == "hang":
        await asyncio.sleep(0.5)
        time.sleep(3600)  # noqa
    await asyncio.Event().wait()

serve(Server(), end, exit_with_stdin=False)
"""


def run_server(kind: str, manager: FakeSystemd, **more: str) -> subprocess.Popen[bytes]:
    return start_process([sys.executable, "-c", SERVER, kind], manager, **more)


def test_loading_server_extends_its_start_timeout(manager: FakeSystemd) -> None:
    process = run_server("load", manager)
    try:
        assert manager.receive() == ["EXTEND_TIMEOUT_USEC=30000000", "STATUS=as ever"]
        assert manager.receive() == ["READY=1"]
    finally:
        stop_process(process)


def test_hung_event_loop_sends_no_watchdog_pings(manager: FakeSystemd) -> None:
    process = run_server("hang", manager)
    try:
        manager.receive_until(lambda line: line == "WATCHDOG=1")
        with pytest.raises(TimeoutError):
            manager.receive_until(lambda line: False, SILENCE_S)
    finally:
        stop_process(process, signal.SIGKILL)


def test_healthy_event_loop_keeps_sending_watchdog_pings(manager: FakeSystemd) -> None:
    process = run_server("work", manager)
    try:
        for _ in range(20):
            manager.receive_until(lambda line: line == "WATCHDOG=1")
    finally:
        stop_process(process)


def test_exception_in_describe_does_not_stop_watchdog_pings(manager: FakeSystemd) -> None:
    process = run_server("defect", manager)
    try:
        manager.receive_until(lambda line: line.startswith("STATUS=serving"))
        for _ in range(5):
            manager.receive_until(lambda line: line == "WATCHDOG=1")
    finally:
        assert b"ZeroDivisionError" in stop_process(process)


def test_sighup_reports_the_start_and_end_of_a_reload(manager: FakeSystemd) -> None:
    process = run_server("work", manager)
    try:
        assert manager.receive() == ["READY=1"]
        process.send_signal(signal.SIGHUP)
        manager.receive_until(lambda line: line == "RELOADING=1")
        manager.receive_until(lambda line: line == "READY=1")
    finally:
        assert b"reloaded" in stop_process(process)


def test_sighup_does_not_abort_startup(manager: FakeSystemd) -> None:
    process = run_server("slow", manager)
    try:
        assert process.stderr is not None
        assert process.stderr.readline() == b"starts\n"
        process.send_signal(signal.SIGHUP)
        assert manager.receive() == ["READY=1"]
    finally:
        stop_process(process)


def test_watchdog_for_another_pid_is_ignored(manager: FakeSystemd) -> None:
    process = run_server("work", manager, WATCHDOG_PID="1")
    try:
        assert manager.receive() == ["READY=1"]
        assert manager.receive() == ["STATUS=as ever"]
        with pytest.raises(TimeoutError):
            manager.receive(SILENCE_S)
    finally:
        stop_process(process)


def test_reload_notification_includes_a_monotonic_timestamp(manager: FakeSystemd) -> None:
    notifier = SystemdNotifier({"NOTIFY_SOCKET": manager.name})
    with notifier.reloading():
        first, moment = manager.receive()
        assert first == "RELOADING=1"
        assert moment.removeprefix("MONOTONIC_USEC=").isdecimal()
    assert manager.receive() == ["READY=1"]
    notifier.close()


def test_notifier_does_nothing_without_notify_socket() -> None:
    notifier = SystemdNotifier({})
    notifier.notify_ready()
    notifier.notify_stopping()
    notifier.close()
    assert notifier.watchdog_s is None


@pytest.mark.parametrize("usec", ["0", "-5", "x", ""])
def test_invalid_watchdog_usec_disables_the_watchdog(usec: str) -> None:
    assert SystemdNotifier({"WATCHDOG_USEC": usec}).watchdog_s is None
    assert SystemdNotifier({"WATCHDOG_USEC": "2000000", "WATCHDOG_PID": str(os.getpid())}).watchdog_s == 2.0


@pytest.mark.parametrize("name", ["relative", "/absent/socket", "@nobody-listens-here"])
def test_invalid_notify_socket_is_a_config_error(name: str) -> None:
    with pytest.raises(ConfigError, match="NOTIFY_SOCKET"):
        SystemdNotifier({"NOTIFY_SOCKET": name})


@pytest.mark.sample(1)
def test_full_notify_socket_does_not_block_the_server(manager: FakeSystemd) -> None:
    notifier = SystemdNotifier({"NOTIFY_SOCKET": manager.name})

    def flood() -> None:
        for _ in range(10_000):  # far more than the socket's queue holds
            notifier.notify_ready()

    sender = threading.Thread(target=flood, daemon=True)
    sender.start()
    sender.join(WAIT_S_MAX)
    assert not sender.is_alive()
    assert "READY=1" in manager.receive()
    notifier.close()
