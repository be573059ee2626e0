"""``make run`` in a fresh clone starts, serves and stops on Ctrl-C, also a second time and after the clone moves."""

import os
import signal
import subprocess
import time
import urllib.request
from pathlib import Path

import pytest

from raftfs.testing.ports import free_block, is_port_free
from tests.support.repository import ROOT

INSTALL_S_MAX = 300.0


class MakeRun:
    """One ``make run`` in its own process group, as in a terminal."""

    def __init__(self, clone: Path, port: int) -> None:
        self._log = clone / ".make-run-output"
        self._url = f"http://127.0.0.1:{port}"
        self._port = port
        # Hide the test environment, so that the clone has to be self-sufficient.
        hidden = ("VIRTUAL_ENV", "PYTHON", "TOX", "MAKE")
        environment = {key: value for key, value in os.environ.items() if not key.startswith(hidden)}
        environment["PATH"] = "/usr/local/bin:/usr/bin:/bin"
        with self._log.open("wb") as log:
            self._process = subprocess.Popen(
                ["make", "run", f"PORT={port}"],
                cwd=clone,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )

    def wait_for(self, words: str) -> str:
        """Wait until the output contains ``words``, and return the output so far."""
        deadline = time.monotonic() + INSTALL_S_MAX
        while words not in (output := self._log.read_text()):
            assert self._process.poll() is None, f"make run ended:\n{output}"
            assert time.monotonic() < deadline, f"make run does not say {words!r}:\n{output}"
            time.sleep(0.2)
        return output

    def put(self, path: str, data: bytes) -> None:
        request = urllib.request.Request(f"{self._url}/v1/files{path}", data=data, method="PUT")
        with urllib.request.urlopen(request, timeout=30) as response:
            assert response.status in (200, 201)

    def get(self, path: str) -> bytes:
        with urllib.request.urlopen(f"{self._url}/v1/files{path}", timeout=30) as response:
            return bytes(response.read())

    def press_ctrl_c(self) -> str:
        """Send SIGINT to the whole group, as a terminal does, and assert that all ports are free afterwards."""
        os.killpg(self._process.pid, signal.SIGINT)
        self._process.wait(timeout=60)
        assert all(is_port_free(self._port + offset) for offset in range(20))
        return self._log.read_text()

    def close(self) -> None:
        if self._process.poll() is None:
            os.killpg(self._process.pid, signal.SIGINT)
            self._process.wait(timeout=60)


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    if not (ROOT / ".git").exists():
        pytest.skip("clones the repository, which is not here")
    subprocess.run(["git", "clone", "--quiet", str(ROOT), str(tmp_path / "clone")], check=True)
    return tmp_path / "clone"


def test_make_run_works_in_a_fresh_clone(clone: Path) -> None:
    assert "making .venv" in _run_and_stop(clone, free_block(), {}, {"/first": b"1"})


@pytest.mark.deep
def test_make_run_keeps_its_data_in_a_second_run_and_after_a_move(clone: Path, tmp_path: Path) -> None:
    port = free_block()
    first_output = _run_and_stop(clone, port, {}, {"/first": b"1"})
    assert "making .venv" in first_output
    second_output = _run_and_stop(clone, port, {"/first": b"1"}, {"/second": b"2"})
    assert "making .venv" not in second_output
    moved = clone.rename(tmp_path / "a folder with spaces")
    last_output = _run_and_stop(moved, port, {"/first": b"1", "/second": b"2"}, {})
    assert "making .venv" in last_output


def _run_and_stop(clone: Path, port: int, expected: dict[str, bytes], new: dict[str, bytes]) -> str:
    run = MakeRun(clone, port)
    try:
        output = run.wait_for("Ctrl-C stops")
        assert f"http://127.0.0.1:{port}" in output
        for path, data in expected.items():
            assert run.get(path) == data
        for path, data in new.items():
            run.put(path, data)
        return run.press_ctrl_c()
    finally:
        run.close()
