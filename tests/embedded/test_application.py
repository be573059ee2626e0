"""An embedded node in an application that blocks, forks, is interrupted or is killed."""

import asyncio
import os
import signal
import socket
from pathlib import Path

import pytest

from raftfs import Node
from raftfs.common.net.addresses import split_address
from tests.embedded.nodes import WAIT_S, application, child_pids, configure, expect, is_released
from tests.support.clusters import wait_until
from tests.system.security.token_requests import ROOT


@pytest.mark.parametrize("writes", [600, pytest.param(12_000, marks=pytest.mark.deep)])
async def test_node_serves_while_the_application_keeps_the_gil_and_reads_no_logs(tmp_path: Path, writes: int) -> None:
    (config,) = configure(tmp_path, is_secured=True)  # so that it logs each write
    source = """
        logging.basicConfig(level=logging.INFO)
        with raftfs.Node(config):
            ctypes.PyDLL(None).system(b"echo blocked; read line")
    """
    with application(config, source) as process:
        expect(process, "blocked")
        async with Node(config).async_client(token=ROOT) as fs:
            for _ in range(writes // 50):
                await asyncio.gather(*(fs.write(f"/file-{n}", b"a") for n in range(50)))
        _, log = process.communicate("\n", WAIT_S)
    assert process.returncode == 0
    if writes > 10_000:
        assert "log records, because the application was too slow" in log
    else:
        assert log.count("/file-") >= writes


@pytest.mark.parametrize(
    "first", ["", pytest.param("from gevent import monkey; monkey.patch_all()", marks=pytest.mark.deep, id="gevent")]
)
def test_node_survives_the_exit_of_a_fork_and_signals_to_all_processes(tmp_path: Path, first: str) -> None:
    (config,) = configure(tmp_path)
    source = """
        with raftfs.Node(config) as node:
            if (worker := os.fork()) == 0:
                print(node.wait_ready().role)
                sys.exit()
            os.waitpid(worker, 0)
            try:
                print("waiting")
                node.wait()
            except KeyboardInterrupt:
                with node.client() as fs:
                    print(fs.write("/last", b"words").size)
    """
    with application(config, source, first) as process:
        expect(process, "leader")
        expect(process, "waiting")
        (pid,) = child_pids(process.pid)
        os.kill(pid, signal.SIGTERM)
        os.killpg(process.pid, signal.SIGINT)
        output, log = process.communicate(timeout=WAIT_S)
    assert (process.returncode, output) == (0, "5\n"), log
    assert "ResourceWarning" not in log
    assert is_released(config)


def test_frozen_node_dies_with_the_application_although_a_fork_lives(tmp_path: Path) -> None:
    (config,) = configure(tmp_path)
    source = """
        with raftfs.Node(config):
            print("started")
            input()
            if os.fork() == 0:
                print("forked")
            input()
    """
    with application(config, source) as process:
        expect(process, "started")
        (pid,) = child_pids(process.pid)
        print(file=process.stdin, flush=True)
        expect(process, "forked")
        assert not is_released(config)
        os.kill(pid, signal.SIGSTOP)
        process.kill()
        wait_until("the end of the node", lambda: is_released(config))


def test_fork_without_hooks_releases_a_node_on_the_loop_at_its_first_call(tmp_path: Path) -> None:
    (config,) = configure(tmp_path)
    source = """
        async def main():
            async with raftfs.Node(config) as node:
                sys.setswitchinterval(1000)  # no thread may ask for the GIL during the fork
                await asyncio.sleep(0.1)
                if ctypes.PyDLL(None).fork() == 0:
                    print(node.status().role)
                input()
        asyncio.run(main())
    """
    with application(config, source) as process:
        expect(process, "stopped")
        process.kill()
        wait_until("the release of the lock and the ports", lambda: is_released(config))


def test_timeout_of_a_signal_handler_ends_a_request_to_a_frozen_node(tmp_path: Path) -> None:
    (config,) = configure(tmp_path)
    source = """
        import signal
        def on_alarm(*_):
            raise TimeoutError("alarm")
        signal.signal(signal.SIGALRM, on_alarm)
        with raftfs.Node(config) as node:
            print("started")
            input()
            try:
                signal.setitimer(signal.ITIMER_REAL, 0.2)
                while True:
                    node.status()
            except TimeoutError as error:
                print(error)
    """
    with application(config, source) as process:
        expect(process, "started")
        (child,) = child_pids(process.pid)
        os.kill(child, signal.SIGSTOP)
        print(file=process.stdin, flush=True)
        expect(process, "alarm")


def test_fork_keeps_the_sockets_of_the_application_but_not_those_of_a_node_on_its_loop(tmp_path: Path) -> None:
    (config,) = configure(tmp_path)
    source = """
        import socket
        async def main():
            own = socket.create_server(("127.0.0.2", int(config.peer_address.split(":")[1])))
            socket.setdefaulttimeout(5)
            async with raftfs.Node(config):
                print("started")
                await asyncio.to_thread(input)
                if os.fork() == 0:
                    print(own.getsockname()[0], os.get_blocking(own.fileno()))
                input()
        asyncio.run(main())
    """
    with application(config, source) as process:
        expect(process, "started")
        with socket.create_connection(split_address(config.client_address), WAIT_S) as connection:
            connection.sendall(b"HEAD /livez HTTP/1.1\r\nHost: localhost\r\n\r\n")
            assert connection.recv(65536).startswith(b"HTTP/1.1 200")
            print(file=process.stdin, flush=True)
            expect(process, "127.0.0.2 True")
            process.kill()
            process.wait()
            assert connection.recv(1) == b""
        wait_until("the release of the lock and the ports", lambda: is_released(config))
