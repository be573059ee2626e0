"""Backups of real clusters: under concurrent writes, across leader failures, onto full disks, interrupted and resumed.

``tests/copying/backup`` covers backup contents, corruption and rejected restores. These tests need real processes
and disks.
"""

import asyncio
import json
import os
import random
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest

from raftfs import errors
from raftfs.client import AsyncClient, Client, Progress
from raftfs.client.checksums import without_checksums
from raftfs.copying import backup
from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command
from raftfs_cli.terminal import exit_codes
from tests.support.clusters import WAIT_S_MAX, run_cluster, wait_until
from tests.support.host_resources import skip_unsupported

MIB = 1024 * 1024
WRITERS = 3
PAUSE_S = 0.02  # between a writer's rounds, to leave CPU time for the code under test


def write_files(client: Client, *, large: int, small: int) -> None:
    rng = random.Random(1)
    for number in range(large):
        client.write(f"/large/{number}", rng.randbytes(4 * MIB), parents=True)
    for number in range(small):
        client.write(f"/small/{number % 10}/{number}", rng.randbytes(2_000), parents=True)


def read_tree(client: Client, revision: int | None = None) -> dict[str, Any]:
    """Return everything that a restore must reproduce, by path."""
    found: dict[str, Any] = {}
    for entry in client.list("/", recursive=True, revision=revision):
        data = client.read(entry.path, at=revision) if entry.type == "file" else None
        found[entry.path] = (entry.type, data, entry.content_type, without_checksums(entry.metadata))
    return found


def run_backup_command(cluster: LocalCluster, *arguments: object, check: bool = True, **options: Any) -> Any:
    done = subprocess.run(
        _command_line(arguments),
        env=_environment(cluster),
        capture_output=True,
        timeout=WAIT_S_MAX * 4,
        check=False,
        **options,
    )
    if check:
        assert done.returncode == 0, (done.returncode, done.stdout[-2000:], done.stderr[-2000:])
    return done


def _command_line(arguments: tuple[object, ...]) -> list[str]:
    return [*raftfs_command(), "backup", *map(str, arguments)]


def _environment(cluster: LocalCluster) -> dict[str, str]:
    return {**os.environ, "RAFTFS_ENDPOINTS": cluster.url}


def assert_restores_to(source: Path, expected: dict[str, Any]) -> None:
    """Restore into a new cluster, and assert that it contains exactly ``expected``."""
    with run_cluster() as other, closing(other.client()) as client:
        output = json.loads(run_backup_command(other, "restore", source, "--json").stdout)
        assert read_tree(client) == expected
        assert output["revision"] == client.list_page("/").revision


def assert_backup_intact(source: Path) -> None:
    with closing(backup.open_source(source)) as opened:
        report = backup.verify(opened)
    assert not report.findings, report.findings


class InvariantWriters:
    """Clients that write until they are stopped, and maintain invariants at every revision.

    ``/pair/x/0`` and ``/pair/x/1`` always have the same bytes: both are written to a temporary directory, which is then
    renamed over the old one. Counters only grow. Some non-empty directories are renamed back and forth.
    """

    def __init__(self, cluster: LocalCluster) -> None:
        self._stop = threading.Event()
        self._cluster = cluster
        self.failed: list[BaseException] = []
        self.rounds = [0] * WRITERS
        self._threads = [threading.Thread(target=self._run, args=(number,)) for number in range(WRITERS)]

    def __enter__(self) -> InvariantWriters:
        for thread in self._threads:
            thread.start()
        wait_until("each writer to have written", lambda: min(self.rounds) > 2 or self.failed)
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join()
        assert not self.failed, self.failed

    def _run(self, number: int) -> None:
        try:
            with closing(self._cluster.client(deadline_s=WAIT_S_MAX)) as client:
                while not self._stop.is_set():
                    self._write_round(client, number)
                    self.rounds[number] += 1
                    self._stop.wait(PAUSE_S)
        except BaseException as error:
            self.failed.append(error)

    def _write_round(self, client: Client, number: int) -> None:
        count = self.rounds[number]
        # Alternate between sizes below and above the inline limit.
        body = f"{number} {count} ".encode() * (10 if count % 2 else 5_000)
        for half in (0, 1):
            client.write(f"/new/{number}/{half}", body, parents=True)
        client.rename(f"/new/{number}", f"/pair/{number}", replace=True, parents=True)
        client.write(f"/counter/{number}", str(count).encode(), parents=True)
        client.write(f"/dir/{number}/{'ab'[count % 2]}/file", b"to and fro", parents=True)
        client.rename(f"/dir/{number}/{'ab'[count % 2]}", f"/dir/{number}/there", replace=True)


def assert_invariants(found: dict[str, Any]) -> None:
    for number in range(WRITERS):
        pair = [found[f"/pair/{number}/{half}"][1] for half in (0, 1)]
        assert pair[0] == pair[1], f"pair {number} is of two revisions"
        count = int(pair[0].split()[1])
        assert int(found[f"/counter/{number}"][1]) in (count, count - 1)


@pytest.mark.deep
def test_backup_during_writes_captures_exactly_one_revision(tmp_path: Path) -> None:
    with run_cluster() as cluster, closing(cluster.client()) as client:
        write_files(client, large=3, small=50)
        with InvariantWriters(cluster) as writers:
            before = list(writers.rounds)
            outputs = [
                json.loads(run_backup_command(cluster, "create", tmp_path / "b", "--json").stdout) for _ in range(3)
            ]
            run_backup_command(cluster, "create", tmp_path / "one.tar")
            assert all(after > once for once, after in zip(before, writers.rounds, strict=True))
        revisions = [one["revision"] for one in outputs]
        assert revisions == sorted(set(revisions))
        expected = [read_tree(client, revision) for revision in revisions]
        for one in expected:
            assert_invariants(one)
        assert_backup_intact(tmp_path / "b")
        assert_backup_intact(tmp_path / "one.tar")
        assert outputs[1]["new_bytes"] < 4 * MIB, "what the first one brought is not fetched again"
        with pytest.raises(AssertionError, match="two revisions"):
            assert_invariants({**expected[0], "/pair/1/0": expected[-1]["/pair/1/0"]})  # the check can fail
    with run_cluster() as other, closing(other.client()) as client:
        run_backup_command(other, "restore", tmp_path / "b", "--backup", outputs[1]["name"])
        assert read_tree(client) == expected[1]
    assert_restores_to(tmp_path / "b", expected[2])


class LeaderKiller:
    """A progress callback that kills the leader after ``at_bytes``. ``revive`` restarts it."""

    def __init__(self, cluster: LocalCluster, at_bytes: int) -> None:
        self._cluster, self._at = cluster, at_bytes
        self._thread: threading.Thread | None = None
        self.killed: str | None = None

    def __call__(self, now: Progress) -> None:
        if self._thread is None and now.done_bytes >= self._at:
            self._thread = threading.Thread(target=self._kill)
            self._thread.start()

    def _kill(self) -> None:
        leader = self._cluster.leader()
        assert leader is not None
        self._cluster.kill(leader)
        self.killed = leader

    def revive(self) -> None:
        assert self._thread is not None, "it was over too soon for the leader to be killed"
        self._thread.join()
        assert self.killed is not None
        self._cluster.start(self.killed)


def run_with_client(cluster: LocalCluster, work: Callable[[AsyncClient], Any]) -> Any:
    async def run() -> Any:
        async with AsyncClient(cluster.url, deadline_s=WAIT_S_MAX) as client:
            return await work(client)

    return asyncio.run(run())


@pytest.mark.deep
def test_backup_and_restore_survive_a_leader_failure(tmp_path: Path) -> None:
    with run_cluster() as cluster, closing(cluster.client()) as client:
        write_files(client, large=4, small=0)
        # One page of large files and more pages after it, so that the leader is killed between pages.
        rng = random.Random(2)
        for number in range(200):
            client.write(f"/many/{number:03}", rng.randbytes(32 * 1024), parents=True)
        report = LeaderKiller(cluster, 1)
        done = run_with_client(cluster, lambda c: backup.create(c, tmp_path / "b", report=report, concurrency=1))
        report.revive()
        expected = read_tree(client, done.backup.revision)
        assert_backup_intact(tmp_path / "b")
    with (
        run_cluster() as other,
        closing(other.client()) as client,
        closing(backup.open_source(tmp_path / "b")) as source,
    ):
        report = LeaderKiller(other, 6 * MIB)
        run_with_client(other, lambda c: backup.restore(c, source, report=report))
        report.revive()
        assert read_tree(client) == expected


@contextmanager
def killed_command(cluster: LocalCluster, *arguments: object, when: Callable[[], object]) -> Iterator[None]:
    """Run a command and kill it (SIGKILL) once ``when`` is true. Fail if it has already exited."""
    process = subprocess.Popen(
        _command_line(arguments), env=_environment(cluster), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
    )
    try:
        wait_until("something to interrupt", lambda: when() or process.poll() is not None)
        process.send_signal(signal.SIGKILL)
        assert process.wait() == -signal.SIGKILL, "the command had ended before it could be killed"
        yield
    finally:
        if process.poll() is None:
            process.kill()
            process.wait()


def object_files(folder: Path) -> list[Path]:
    return [path for path in (folder / "objects").rglob("*") if path.is_file()]


@pytest.mark.deep
def test_killed_backup_is_not_listed_and_the_next_one_resumes_it(tmp_path: Path) -> None:
    target = tmp_path / "b"
    with run_cluster() as cluster, closing(cluster.client()) as client:
        write_files(client, large=24, small=20)
        with killed_command(cluster, "create", target, "--jobs", 1, when=lambda: len(object_files(target)) > 2):
            stored = len(object_files(target))
            assert backup.list_backups(target) == []
            rejected = run_backup_command(cluster, "restore", target, check=False)
            assert rejected.returncode == 3
            assert b"no completed backup" in rejected.stderr
            assert run_backup_command(cluster, "verify", target, check=False).returncode == 1
        output = json.loads(run_backup_command(cluster, "create", target, "--json").stdout)
        assert output["new_objects"] <= 24 + 2 - stored
        assert_backup_intact(target)
        expected = read_tree(client)
    assert_restores_to(target, expected)


@pytest.mark.deep
def test_killed_restore_resumes(tmp_path: Path) -> None:
    with run_cluster() as cluster, closing(cluster.client()) as client:
        write_files(client, large=12, small=100)
        run_backup_command(cluster, "create", tmp_path / "b")
        expected = read_tree(client)
    with run_cluster() as other, closing(other.client()) as client:

        def is_partly_restored() -> bool:
            return client.exists("/large/2")

        with killed_command(other, "restore", tmp_path / "b", "--jobs", 2, when=is_partly_restored):
            there = len(read_tree(client))
            assert 0 < there < len(expected)
        output = json.loads(run_backup_command(other, "restore", tmp_path / "b", "--json").stdout)
        assert output["same"] >= there - 2, "what was there was not sent again"
        assert read_tree(client) == expected


@pytest.mark.deep
def test_backup_streamed_to_stdout_can_be_verified_and_restored(tmp_path: Path) -> None:
    with run_cluster() as cluster, closing(cluster.client()) as client:
        write_files(client, large=2, small=20)
        expected = read_tree(client)
        with (tmp_path / "stream.tar").open("wb") as file:
            subprocess.run(_command_line(("create", "-")), env=_environment(cluster), stdout=file, check=True)
        run_backup_command(cluster, "verify", tmp_path / "stream.tar")
        (tmp_path / "unpacked").mkdir()
        subprocess.run(["tar", "-xC", tmp_path / "unpacked", "-f", tmp_path / "stream.tar"], check=True)
        run_backup_command(cluster, "verify", tmp_path / "unpacked")
        # A truncated stream is not a valid backup.
        half = tmp_path / "half.tar"
        half.write_bytes((tmp_path / "stream.tar").read_bytes()[:-20_000])
        assert run_backup_command(cluster, "verify", half, check=False).returncode == 1
        assert run_backup_command(cluster, "restore", half, check=False).returncode == exit_codes.CORRUPT_DATA
    assert_restores_to(tmp_path / "stream.tar", expected)


@pytest.mark.deep
def test_backup_to_a_full_disk_fails_and_resumes_once_there_is_space(tmp_path: Path) -> None:
    disk = tmp_path / "disk"
    disk.mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", "size=18m", "raftfs-test", str(disk)]
    done = subprocess.run(mount, capture_output=True, text=True, check=False)
    if done.returncode:
        skip_unsupported(f"a backup on a full disk; this user may not mount a tmpfs: {done.stderr.strip()}")
    try:
        with run_cluster() as cluster, closing(cluster.client()) as client:
            write_files(client, large=6, small=10)
            for name in ("b", "one.tar"):
                full = run_backup_command(cluster, "create", disk / name, "--json", check=False)
                assert json.loads(full.stderr)["code"] == errors.StorageFull.code
            assert backup.list_backups(disk / "b") == []
            assert not list(disk.glob("*.tar*"))
            stored = len(object_files(disk / "b"))
            assert stored >= 2
            subprocess.run(["mount", "-o", "remount,size=64m", str(disk)], check=True)
            output = json.loads(run_backup_command(cluster, "create", disk / "b", "--json").stdout)
            assert output["new_objects"] <= 6 + 1 - stored
            assert_backup_intact(disk / "b")
            assert read_tree(client, output["revision"]) == read_tree(client)
    finally:
        subprocess.run(["umount", str(disk)], check=True)


@pytest.mark.deep
def test_selected_paths_are_restored_while_other_clients_write(tmp_path: Path) -> None:
    with run_cluster() as cluster, closing(cluster.client()) as client:
        write_files(client, large=2, small=30)
        run_backup_command(cluster, "create", tmp_path / "b")
        before = read_tree(client)
        with InvariantWriters(cluster):
            client.remove("/small", recursive=True)
            client.write("/large/0", b"changed by mistake")
            assert (
                run_backup_command(cluster, "restore", tmp_path / "b", "--path", "/large", check=False).returncode == 4
            )
            assert client.read("/large/0") == b"changed by mistake"
            run_backup_command(cluster, "restore", tmp_path / "b", "--path", "/small", "--path", "/large", "--replace")
        after = read_tree(client)
    assert {path: after[path] for path in before} == before


@pytest.mark.deep
def test_memory_does_not_grow_with_the_number_of_files(tmp_path: Path) -> None:
    """Compare the peak memory of ``create`` and ``verify`` for few and for many files. The difference must be far
    smaller than the files' metadata."""
    peaks = {}
    with run_cluster() as cluster, closing(cluster.client()) as client:
        client.write("/t/0/seed", b"a small file", metadata={"note": "x" * 1000}, parents=True)
        for number in range(100):
            client.copy("/t/0/seed", f"/t/0/{number}")
        few = _peak_memory_mib(cluster, "create", tmp_path / "few")
        for number in range(1, 120):
            client.copy("/t/0", f"/t/{number}")
        many = _peak_memory_mib(cluster, "create", tmp_path / "many")
        peaks["create"] = (few, many)
        peaks["verify"] = (
            _peak_memory_mib(cluster, "verify", tmp_path / "few"),
            _peak_memory_mib(cluster, "verify", tmp_path / "many"),
        )
        files = backup.list_backups(tmp_path / "many")[0].files
    print(f"peak memory in MiB: {peaks}, for {files} files")
    assert files > 12_000
    # 12,000 entries of over 1 KiB, several times larger as Python objects, exceed this limit; two pages do not.
    assert peaks["create"][1] - peaks["create"][0] < 60
    assert peaks["verify"][1] - peaks["verify"][0] < 25


def _peak_memory_mib(cluster: LocalCluster, *arguments: object) -> float:
    code = (
        "import resource, sys; from raftfs_cli.main import run; code = run(sys.argv[1:]);"
        "print(resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024, file=sys.stderr); sys.exit(code)"
    )
    words = [sys.executable, "-c", code, "backup", *map(str, arguments)]
    done = subprocess.run(words, env=_environment(cluster), capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return float(done.stderr.split()[-1])


@pytest.mark.deep
def test_commands_create_a_key_and_restore_the_secrets_later(tmp_path: Path) -> None:
    key = tmp_path / "backup.key"
    with run_cluster(nodes=1) as cluster, closing(cluster.client()) as client:
        recipient = run_backup_command(cluster, "keygen", key, text=True).stdout.strip()
        assert run_backup_command(cluster, "keygen", key, check=False).returncode != 0
        assert recipient in key.read_text()
        client.admin.tokens.create("app", ["reader:/"])
        incomplete = run_backup_command(cluster, "create", tmp_path / "without-key", "--json", check=False)
        assert incomplete.returncode == exit_codes.FAILURE
        assert b"not included: 1 credential: no key" in incomplete.stderr
        assert len(json.loads(incomplete.stdout)["missing"]) == 1
        for verb in ("verify", "restore"):
            assert (
                run_backup_command(cluster, verb, tmp_path / "without-key", check=False).returncode
                == exit_codes.FAILURE
            )
        run_backup_command(cluster, "create", tmp_path / "without-key", "--no-secrets")
        for verb in ("verify", "restore"):
            run_backup_command(cluster, verb, tmp_path / "without-key")
        typo = run_backup_command(cluster, "create", tmp_path / "b", "--recipient", recipient[:-1], check=False)
        assert b"is not an age public key" in typo.stderr
        created = run_backup_command(cluster, "create", tmp_path / "b.tar", "--recipient", recipient, "--json")
        assert json.loads(created.stdout)["recipients"] == [recipient]

        client.admin.tokens.revoke("app")
        client.write("/in-use", b"")
        for wrong in (["--only-secrets"], ["--snapshot", "s"], ["--identity", key, "--path", "/"]):
            done = run_backup_command(cluster, "restore", tmp_path / "b.tar", *wrong, check=False)
            assert done.returncode == exit_codes.USAGE
        done = run_backup_command(cluster, "restore", tmp_path / "b.tar", "--only-secrets", "--identity", key)
        assert b"restored 1 credential (app)" in done.stdout
        assert [one.name for one in client.admin.tokens.list()] == ["app"]
