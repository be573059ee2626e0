"""``raftfs watch``: changes as lines, and commands for each change."""

from __future__ import annotations

import base64
import hmac
import json
import os
import signal
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from email.message import Message
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from raftfs import Client
from raftfs.testing.processes import raftfs_command, raftfs_environment
from raftfs_cli import exitcodes
from tests.system.clusters import wait_until

from .conftest import Raftfs

NOTE = 'echo "$RAFTFS_CHANGE $RAFTFS_PATH $RAFTFS_TYPE $RAFTFS_FROM" >> notes; [ "$RAFTFS_PATH" != "/w/bad" ]'


@pytest.fixture(autouse=True)
def state(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(home / "state"))


def test_changes_are_shown(raftfs: Raftfs) -> None:
    raftfs("mkdir", "/shown")
    since = json.loads(raftfs("stat", "/shown", "--json").out)["revision"]
    raftfs("put", __file__, "/shown/a b.txt")
    raftfs("mv", "/shown/a b.txt", "/shown/c.txt")
    lines = raftfs("watch", "/shown", "--since", str(since), "--count", "2").out.splitlines()
    assert [line.split("  ")[2:] for line in lines] == [
        ["created", "/shown/a b.txt"], ["renamed", "/shown/c.txt from /shown/a b.txt"]
    ]  # fmt: skip


def test_a_command_runs_once_for_each_change_also_after_a_restart(raftfs: Raftfs, home: Path) -> None:
    def run(count: int, *more: str) -> str:
        done = raftfs("watch", "/w", "--exec", NOTE, "--count", str(count), *more)
        assert done.code == exitcodes.OK
        return done.err

    with Client(os.environ["RAFTFS_ENDPOINTS"]) as fs:
        since = fs.mkdir("/w").revision
        fs.write("/w/it's $(here)", b"1")
        fs.write("/w/bad", b"2")
        assert run(1, "--since", str(since)) == ""
        assert run(1).startswith("the command ended with code 1 for /w/bad (created, r")
        with fs.transaction() as together:
            together.rename("/w/bad", "/w/good")
            together.mkdir("/w/new")
        fs.remove("/w/new", recursive=True)
        run(2)
    assert (home / "notes").read_text().splitlines() == [
        "created /w/it's $(here) file ",
        "created /w/bad file ",
        "renamed /w/good file /w/bad",
        "created /w/new directory ",
        "removed /w/new directory ",
    ]


def test_a_command_that_was_cut_off_runs_again_and_the_others_do_not(home: Path) -> None:
    """Two changes of one transaction: the process ends while the command for the second one runs."""
    command = 'echo "$RAFTFS_PATH" >> notes; [ ! -e "$(basename $RAFTFS_PATH)" ] || sleep 60'
    words = [*raftfs_command(), "watch", "/cut", "--exec", command]
    environment = raftfs_environment() | {"RAFTFS_ENDPOINTS": os.environ["RAFTFS_ENDPOINTS"]}
    (home / "b").touch()

    def notes() -> list[str]:
        return (home / "notes").read_text().split() if (home / "notes").exists() else []

    with Client(os.environ["RAFTFS_ENDPOINTS"]) as fs:
        since = fs.mkdir("/cut").revision
        with subprocess.Popen([*words, "--since", str(since)], env=environment, cwd=home) as process:
            with fs.transaction() as together:
                together.write("/cut/a", b"")
                together.write("/cut/b", b"")
            wait_until("the second command", lambda: notes() == ["/cut/a", "/cut/b"])
            other = subprocess.run(
                words, env=environment, cwd=home, capture_output=True, text=True, timeout=30, check=False
            )
            assert (other.returncode, other.stderr) == (
                exitcodes.CONFLICT, "raftfs: another process does the same at the moment\n"
            )  # fmt: skip
            process.send_signal(signal.SIGTERM)
            assert process.wait(30) == -signal.SIGTERM
    (home / "b").unlink()
    subprocess.run([*words, "--count", "1"], env=environment, cwd=home, timeout=30, check=True)
    assert notes() == ["/cut/a", "/cut/b", "/cut/b"]


@contextmanager
def receiver(statuses: list[int]) -> Iterator[tuple[str, list[tuple[Message, bytes]]]]:
    """Its URL, and all requests. It answers with these statuses, and then with 204."""
    got = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            got.append((self.headers, self.rfile.read(int(self.headers["Content-Length"]))))
            self.send_response(statuses.pop(0) if statuses else 204)
            self.send_header("Location", "/elsewhere")
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/hook", got
        finally:
            server.shutdown()
            thread.join()


KEY = b"0123456789abcdef" * 2


@pytest.mark.parametrize("saved", [b"whsec_" + base64.b64encode(KEY) + b"\n", f"{KEY.decode()}\r\n".encode("utf-16")])
def test_events_are_posted_signed_and_in_order_until_they_are_taken(
    raftfs: Raftfs, home: Path, monkeypatch: pytest.MonkeyPatch, saved: bytes
) -> None:
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    (home / "secret").write_bytes(saved)
    top = f"/posted-{len(saved)}"
    with Client(os.environ["RAFTFS_ENDPOINTS"]) as fs, receiver([500, 307]) as (url, got):
        since = fs.mkdir(top).revision
        for name in ("ä", "b"):
            fs.write(f"{top}/{name}", b"")
        words = ("watch", top, "--post", url, "--secret", "secret", "--count", "1")
        first = raftfs(*words, "--since", str(since))
        assert (first.code, "status 500" in first.err, raftfs(*words).code) == (exitcodes.OK, True, exitcodes.OK)
    assert [json.loads(body)["changes"][0]["path"] for _, body in got] == [f"{top}/ä"] * 3 + [f"{top}/b"]
    assert len({headers["webhook-id"] for headers, _ in got}) == 2
    for headers, body in got:
        signed = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.".encode() + body
        assert headers["webhook-signature"] == f"v1,{base64.b64encode(hmac.digest(KEY, signed, 'sha256')).decode()}"


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["--post", "http://127.0.0.1:1"], "--post and --secret go together"),
        (["--post", "127.0.0.1", "--secret", "short"], "begins with http://"),
        (["--post", "http://127.0.0.1:1", "--secret", "short"], "under 24 bytes"),
        (["--post", "http://127.0.0.1:1", "--secret", "missing"], "no secret can be read from missing"),
    ],
)
def test_what_cannot_be_posted_is_refused_at_once(raftfs: Raftfs, home: Path, words: list[str], said: str) -> None:
    (home / "short").write_text("x")
    done = raftfs("watch", *words)
    assert done.code != exitcodes.OK
    assert said in done.err
