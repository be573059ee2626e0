"""``raftfs watch``: printing changes, running commands and posting to webhooks."""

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
from raftfs_cli.terminal import exit_codes
from tests.cli.conftest import Raftfs
from tests.support.clusters import wait_until
from tests.support.processes import background_process

LOG_CHANGE_COMMAND = (
    'echo "$RAFTFS_CHANGE $RAFTFS_PATH $RAFTFS_TYPE $RAFTFS_FROM" >> notes; [ "$RAFTFS_PATH" != "/w/bad" ]'
)


@pytest.fixture(autouse=True)
def state(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(home / "state"))


def test_watch_prints_one_line_per_change(raftfs: Raftfs) -> None:
    raftfs("mkdir", "/shown")
    since = json.loads(raftfs("stat", "/shown", "--json").out)["revision"]
    raftfs("put", __file__, "/shown/a b.txt")
    raftfs("mv", "/shown/a b.txt", "/shown/c.txt")
    lines = raftfs("watch", "/shown", "--since", str(since), "--count", "2").out.splitlines()
    assert [line.split("  ")[2:] for line in lines] == [
        ["created", "/shown/a b.txt"],
        ["renamed", "/shown/c.txt from /shown/a b.txt"],
    ]


def test_exec_runs_once_per_change_across_restarts(raftfs: Raftfs, home: Path) -> None:
    def run(count: int, *more: str) -> str:
        done = raftfs("watch", "/w", "--exec", LOG_CHANGE_COMMAND, "--count", str(count), *more)
        assert done.code == exit_codes.OK
        return done.err

    with Client(os.environ["RAFTFS_ENDPOINTS"]) as fs:
        since = fs.mkdir("/w").revision
        fs.write("/w/it's $(here)", b"1")
        fs.write("/w/bad", b"2")
        assert run(1, "--since", str(since)) == ""
        assert run(1).startswith("the command exited with code 1 for /w/bad (created, r")
        with fs.transaction() as transaction:
            transaction.rename("/w/bad", "/w/good")
            transaction.mkdir("/w/new")
        fs.remove("/w/new", recursive=True)
        run(2, "--no-retry")
    assert (home / "notes").read_text().splitlines() == [
        "created /w/it's $(here) file ",
        "created /w/bad file ",
        "renamed /w/good file /w/bad",
        "created /w/new directory ",
        "removed /w/new directory ",
    ]


def test_failed_command_is_retried_after_a_restart(raftfs: Raftfs, home: Path) -> None:
    command = 'case $RAFTFS_PATH in *.pdf) [ -e online ] || exit 9;; esac; echo "$RAFTFS_PATH" >> notes'
    words = ("watch", "/retried", "--exec", command, "--count")
    with Client(os.environ["RAFTFS_ENDPOINTS"]) as fs:
        since = fs.mkdir("/retried").revision
        for name in ("a.pdf", "b.pdf", "c.txt"):
            fs.write(f"/retried/{name}", b"1")
        assert raftfs(*words, "3", "--since", str(since)).err.count("it will be retried") == 2
        assert raftfs(*words, "1", "--since", "999999").code == exit_codes.USAGE  # a typo discards nothing
        (home / "online").touch()
        fs.write("/retried/d.txt", b"1")
        assert raftfs(*words, "1").err == ""
        fs.write("/retried/e.txt", b"1")
        raftfs(*words, "1")
    assert [Path(line).name for line in (home / "notes").read_text().split()] == [
        "c.txt",
        "a.pdf",
        "b.pdf",
        "d.txt",
        "e.txt",
    ]


def test_failed_command_is_retried_without_further_changes(home: Path) -> None:
    command = "[ -e tried ] && touch done; touch tried; [ -e done ]"
    environment = raftfs_environment() | {"RAFTFS_ENDPOINTS": os.environ["RAFTFS_ENDPOINTS"]}
    with Client(os.environ["RAFTFS_ENDPOINTS"]) as fs:
        since = fs.write("/idle", b"").revision - 1
    words = [*raftfs_command(), "watch", "/idle", "--exec", command, "--since", str(since)]
    with background_process(words, env=environment, cwd=home):
        wait_until("the retry", (home / "done").exists)


def test_failed_removal_is_not_retried_after_the_file_is_recreated(raftfs: Raftfs, home: Path) -> None:
    command = '[ $RAFTFS_CHANGE != removed ] || [ -e online ] && echo "$RAFTFS_CHANGE $RAFTFS_PATH" >> notes'
    words = ("watch", "/back", "--exec", command, "--count")
    with Client(os.environ["RAFTFS_ENDPOINTS"]) as fs:
        since = fs.write("/back/d/f", b"old", parents=True).revision
        fs.remove("/back/d", recursive=True)
        fs.write("/back/d/f", b"new", parents=True)
        assert "no more retries for /back/d (removed" in raftfs(*words, "2", "--since", str(since)).err
        (home / "online").touch()
        fs.write("/back/g", b"")
        raftfs(*words, "1")
    assert (home / "notes").read_text().splitlines() == ["created /back/d/f", "created /back/g"]


def test_settled_files_are_handled_once_however_they_arrive(raftfs: Raftfs, home: Path) -> None:
    with Client(os.environ["RAFTFS_ENDPOINTS"]) as fs:
        since = fs.mkdir("/settle").revision
        fs.write("/settle/empty", b"")
        fs.write("/settle/slow", b"")  # as through a mount
        fs.append("/settle/slow", b"page 1")
        fs.append("/settle/slow", b"page 2")
        fs.set_metadata("/settle/slow", {"mode": "33188"})
        fs.write("/settle/.part", b"1")  # as rsync does
        fs.rename("/settle/.part", "/settle/renamed")
        fs.write("/elsewhere/d/deep", b"1", parents=True)
        fs.rename("/elsewhere", "/settle/moved")
        fs.write("/settle/gone", b"1")
        fs.remove("/settle/gone")
    command = 'echo "$RAFTFS_PATH" >> notes'
    done = raftfs("watch", "/settle", "--exec", command, "--settle", "1s", "--since", str(since), "--count", "10")
    assert (done.code, done.err) == (exit_codes.OK, "")
    assert (home / "notes").read_text().split() == ["/settle/slow", "/settle/renamed", "/settle/moved/d/deep"]


def test_old_position_format_is_read_and_a_corrupt_position_is_reported(raftfs: Raftfs, home: Path) -> None:
    words = ("watch", "/older", "--exec", 'echo "$RAFTFS_PATH" >> notes', "--count", "1")
    with Client(os.environ["RAFTFS_ENDPOINTS"]) as fs:
        since = fs.mkdir("/older").revision
        with fs.transaction() as transaction:
            transaction.write("/older/a", b"")
            transaction.write("/older/b", b"")
    raftfs(*words, "--since", str(since))
    (file,) = [one for one in (home / "state/raftfs/watches").iterdir() if not one.suffix]
    file.write_text(f"[{since}, 1]")
    raftfs(*words)
    assert (home / "notes").read_text().split() == ["/older/a", "/older/b", "/older/b"]
    file.write_bytes(bytes(8))
    assert "set a new position with --since" in raftfs(*words).err


@pytest.mark.deep
def test_only_the_interrupted_command_is_run_again(home: Path) -> None:
    """One transaction has two changes, and the watch is terminated during the command for the second."""
    command = 'echo "$RAFTFS_PATH" >> notes; [ ! -e "$(basename $RAFTFS_PATH)" ] || sleep 60'
    words = [*raftfs_command(), "watch", "/cut", "--exec", command]
    environment = raftfs_environment() | {"RAFTFS_ENDPOINTS": os.environ["RAFTFS_ENDPOINTS"]}
    (home / "b").touch()

    def notes() -> list[str]:
        return (home / "notes").read_text().split() if (home / "notes").exists() else []

    with Client(os.environ["RAFTFS_ENDPOINTS"]) as fs:
        since = fs.mkdir("/cut").revision
        with background_process([*words, "--since", str(since)], env=environment, cwd=home) as process:
            with fs.transaction() as transaction:
                transaction.write("/cut/a", b"")
                transaction.write("/cut/b", b"")
            wait_until("the second command", lambda: notes() == ["/cut/a", "/cut/b"])
            other = subprocess.run(
                words, env=environment, cwd=home, capture_output=True, text=True, timeout=30, check=False
            )
            assert (other.returncode, other.stderr) == (
                exit_codes.CONFLICT,
                "raftfs: another process is already running the same operation (a two-way sync of the same "
                "directories, or a watch of the same path with the same command or URL)\n",
            )
            process.send_signal(signal.SIGTERM)
            assert process.wait(30) == -signal.SIGTERM
    (home / "b").unlink()
    subprocess.run([*words, "--count", "1"], env=environment, cwd=home, timeout=30, check=True)
    assert notes() == ["/cut/a", "/cut/b", "/cut/b"]


@contextmanager
def webhook_receiver(statuses: list[int]) -> Iterator[tuple[str, list[tuple[Message, bytes]]]]:
    """Yield a webhook's URL and the requests it receives. It responds with ``statuses``, and then with 204."""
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
def test_events_are_posted_signed_and_in_order_until_accepted(
    raftfs: Raftfs, home: Path, monkeypatch: pytest.MonkeyPatch, saved: bytes
) -> None:
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    (home / "secret").write_bytes(saved)
    top = f"/posted-{len(saved)}"
    with Client(os.environ["RAFTFS_ENDPOINTS"]) as fs, webhook_receiver([500, 307]) as (url, got):
        since = fs.mkdir(top).revision
        for name in ("ä", "b"):
            fs.write(f"{top}/{name}", b"")
        words = ("watch", top, "--post", url, "--secret", "secret", "--count", "1")
        first = raftfs(*words, "--since", str(since))
        assert (first.code, "status 500" in first.err, raftfs(*words).code) == (exit_codes.OK, True, exit_codes.OK)
    assert [json.loads(body)["changes"][0]["path"] for _, body in got] == [f"{top}/ä"] * 3 + [f"{top}/b"]
    assert len({headers["webhook-id"] for headers, _ in got}) == 2
    for headers, body in got:
        signed = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.".encode() + body
        assert headers["webhook-signature"] == f"v1,{base64.b64encode(hmac.digest(KEY, signed, 'sha256')).decode()}"


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["--post", "http://127.0.0.1:1"], "--post and --secret must be used together"),
        (["--settle", "5s"], "require --exec"),
        (["--exec", "true", "--settle", "5 parsecs"], "a duration such as 10s"),
        (["--post", "127.0.0.1", "--secret", "short"], "must begin with http://"),
        (["--post", "http://127.0.0.1:1", "--secret", "short"], "shorter than 24 bytes"),
        (["--post", "http://127.0.0.1:1", "--secret", "missing"], "the secret cannot be read from missing"),
    ],
)
def test_invalid_post_and_settle_options_are_rejected_immediately(
    raftfs: Raftfs, home: Path, words: list[str], said: str
) -> None:
    (home / "short").write_text("x")
    done = raftfs("watch", *words)
    assert done.code != exit_codes.OK
    assert said in done.err
