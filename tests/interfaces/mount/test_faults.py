"""When servers fail, the mount process dies or its permissions are revoked, programs block or get an error, and
acknowledged writes survive."""

import asyncio
import errno
import fcntl
import os
import signal
import sqlite3
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from raftfs import LocalCluster
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.errors import NotFound
from raftfs.interfaces.mount.content.unsaved_files import list_unsaved
from raftfs.interfaces.mount.lock_table import FileLockTarget, RangeLock
from raftfs.interfaces.mount.store_client import MountClient
from raftfs.testing.processes import raftfs_command, raftfs_environment
from tests.interfaces.mount.conftest import DEAD_MOUNT_ERRNOS, MountProcess, skip_unless_mountable
from tests.interfaces.mount.outages import pause_nodes
from tests.interfaces.mount.system_calls import fsync_directory, open_directory

pytestmark = pytest.mark.cluster

_TIMEOUT_S = 120.0
# Writes numbered files. For each, it syncs, rereads that file and the previous one, and prints the number.
WRITER_SCRIPT = """
import os, sys
folder, begin, count = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
def text(number): return (f"{number} " * 5000).encode()
for number in range(begin, begin + count):
    with open(f"{folder}/{number}", "wb") as file:
        file.write(text(number))
        file.flush()
        os.fsync(file.fileno())
    for read in {number, max(begin, number - 1)}:
        with open(f"{folder}/{read}", "rb") as file:
            assert file.read() == text(read), f"{read} has other bytes"
    print(number, flush=True)
"""

DIRTY_FILE_SCRIPT = """
import sys
file = open(sys.argv[1], "w")
file.write("x")
file.flush()
print(flush=True)
sys.stdin.read()
"""
LOCKER_SCRIPT = """
import fcntl, sys
with open(sys.argv[1], "r+b") as file:
    print(flush=True)
    sys.stdin.read()
    fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
"""
CAN_MOUNT_BENEATH = os.getuid() == 0 and tuple(map(int, os.uname().release.split(".")[:2])) >= (6, 5)
QUORUM = ("n1", "n2")


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    skip_unless_mountable()
    with LocalCluster(nodes=3) as cluster, cluster.client() as fs:
        while fs.admin.cluster.status().format != FORMAT_VERSION:
            time.sleep(0.05)
        yield cluster


@pytest.fixture
def mount(cluster: LocalCluster, tmp_path: Path) -> Iterator[Callable[..., MountProcess]]:
    started: list[MountProcess] = []

    def start_mount(*options: str) -> MountProcess:
        started.append(MountProcess(tmp_path / f"mount-{len(started)}", ",".join(cluster.node_urls.values()), *options))
        return started[-1]

    yield start_mount
    for one in started:
        if one.process.poll() is None:
            one.stop()


def start_writer(folder: Path, begin: int, count: int) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-c", WRITER_SCRIPT, str(folder), str(begin), str(count)], stdout=subprocess.PIPE, text=True
    )


def wait_for(condition: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + _TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, f"{what} takes too long"
        time.sleep(0.05)


def expected_contents(number: int) -> bytes:
    return f"{number} ".encode() * 5000


def test_programs_block_during_server_failures_and_then_continue(
    cluster: LocalCluster, mount: Callable[..., MountProcess]
) -> None:
    folder = mount().directory / "waiting"
    folder.mkdir()
    with start_writer(folder, 0, 60) as writer:

        def await_progress(lines: int = 10) -> None:
            assert writer.stdout is not None
            for _ in range(lines):
                assert writer.stdout.readline(), "the writer ended"

        await_progress()
        leader = cluster.leader()
        cluster.kill(leader)
        await_progress()
        cluster.start(leader)
        with pause_nodes(cluster, cluster.leader()):
            await_progress()
        await_progress()
        for name in QUORUM:
            cluster.kill(name)
        time.sleep(2.0)  # no write can succeed meanwhile
        for name in QUORUM:
            cluster.start(name, wait=False)
        await_progress(20)
        assert writer.wait() == 0
    cluster.wait_ready()
    with cluster.client() as fs:
        assert all(fs.read(f"/waiting/{number}") == expected_contents(number) for number in range(60))


@pytest.mark.deep
def test_writeback_batches_survive_leader_failures(cluster: LocalCluster, mount: Callable[..., MountProcess]) -> None:
    """Their transactions are interrupted by leader failures, and are applied exactly once."""
    folder = mount("-o", "writeback").directory / "together"
    folder.mkdir()
    names = [f"{number}" for number in range(2500)]

    def inject_failures() -> None:
        leader = cluster.leader()
        cluster.kill(leader)
        time.sleep(0.5)
        cluster.start(leader)
        for one in QUORUM:
            cluster.kill(one)
        time.sleep(2.0)
        for one in QUORUM:
            cluster.start(one, wait=False)

    with ThreadPoolExecutor() as pool:
        failing = pool.submit(inject_failures)
        for name in names:
            (folder / name).write_text(name)
        failing.result()
    fsync_directory(folder)
    cluster.wait_ready()
    with cluster.client() as fs:
        assert {entry.name: fs.read(entry.path) for entry in fs.list("/together")} == {
            name: name.encode() for name in names
        }


@pytest.mark.deep
def test_soft_writeback_mount_saves_a_file_after_its_fsync_timed_out(
    cluster: LocalCluster, mount: Callable[..., MountProcess]
) -> None:
    folder = mount("-o", "writeback,soft,timeo=20").directory / "soft"
    folder.mkdir()
    with (folder / "file").open("w") as file:
        file.write("made before the quorum went")
        file.flush()
        with pause_nodes(cluster, *QUORUM), pytest.raises(OSError) as rejected:
            os.fsync(file.fileno())
    assert rejected.value.errno in (errno.EIO, errno.ETIMEDOUT)
    with cluster.client() as fs:
        wait_for(lambda: fs.exists("/soft/file"), "the file")
        assert fs.read("/soft/file") == b"made before the quorum went"


@pytest.mark.deep
def test_slow_close_within_execve_completes(cluster: LocalCluster, mount: Callable[..., MountProcess]) -> None:
    """Meanwhile, the mount checks whether the caller was killed, for which older kernels can make it wait."""
    file = mount().directory / "closed-on-exec"
    script = f"import os; file = open({str(file)!r}, 'wb', 0); file.write(b'data'); print(flush=True)"
    script += "; input(); os.execlp('true', 'true')"
    with subprocess.Popen([sys.executable, "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as program:
        assert program.stdin is not None
        assert program.stdout is not None
        program.stdout.readline()
        with pause_nodes(cluster, *QUORUM):
            program.stdin.write(b"\n")
            program.stdin.flush()
            with pytest.raises(subprocess.TimeoutExpired):
                program.wait(1)
        assert program.wait() == 0
    assert file.read_bytes() == b"data"


def test_soft_mount_returns_errors_without_a_quorum(cluster: LocalCluster, mount: Callable[..., MountProcess]) -> None:
    soft = mount("-o", "soft,timeo=20").directory
    (soft / "file").write_bytes(b"before")
    with (soft / "log").open("ab", buffering=0) as log:
        log.write(b"begin\n")
        os.fsync(log.fileno())
        with pause_nodes(cluster, *QUORUM):
            log.write(b"line\n")  # need not be saved yet
            for call in (
                lambda: os.fsync(log.fileno()),
                lambda: os.open(soft / "file", os.O_RDONLY),
                lambda: os.listdir(soft),
                (soft / "new").mkdir,
                lambda: os.truncate(soft / "file", 0),
            ):
                assert _errno_of(call) in (errno.EIO, errno.ETIMEDOUT)
        cluster.wait_ready()
        os.fsync(log.fileno())
    assert (soft / "log").read_bytes() == b"begin\nline\n"
    assert (soft / "file").read_bytes() in (b"before", b"")


@pytest.mark.deep
def test_program_killed_during_a_lock_request_leaves_no_lock(
    cluster: LocalCluster, mount: Callable[..., MountProcess]
) -> None:
    file = mount().directory / "locked"
    file.write_bytes(b"x")
    with file.open("r+b") as first:
        fcntl.lockf(first, fcntl.LOCK_EX)  # from now on, the mount needs one request for a lock
    with subprocess.Popen(
        [sys.executable, "-c", LOCKER_SCRIPT, str(file)], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as victim:
        assert victim.stdin is not None
        assert victim.stdout is not None
        victim.stdout.readline()
        with pause_nodes(cluster, *cluster.nodes):
            victim.stdin.close()
            time.sleep(1.0)  # it is now blocked on the lock request
            victim.kill()
            victim.wait()
    with file.open("r+b") as last:
        wait_for(lambda: _errno_of(lambda: fcntl.lockf(last, fcntl.LOCK_EX | fcntl.LOCK_NB)) == 0, "the lock")


@pytest.mark.deep
def test_programs_blocked_on_a_hard_mount_can_be_killed(
    cluster: LocalCluster, mount: Callable[..., MountProcess]
) -> None:
    hard = mount().directory
    (hard / "file").write_bytes(b"x")
    with subprocess.Popen(
        [sys.executable, "-c", DIRTY_FILE_SCRIPT, str(hard / "dirty")], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as holder:
        assert holder.stdout is not None
        holder.stdout.readline()
        with pause_nodes(cluster, *QUORUM):
            waiting = [
                subprocess.Popen(command)
                for command in (["cat", str(hard / "file")], ["ls", str(hard)], ["mkdir", str(hard / "folder")])
            ]
            time.sleep(1.0)
            assert [one.poll() for one in waiting] == [None] * 3
            for one in (*waiting, holder):
                one.send_signal(signal.SIGTERM)
                assert one.wait(_TIMEOUT_S) == -signal.SIGTERM
    cluster.wait_ready()
    wait_for(lambda: (hard / "dirty").read_bytes() == b"x", "what was written")


def test_synced_files_survive_a_crash_of_the_mount_and_the_cluster(
    cluster: LocalCluster, mount: Callable[..., MountProcess]
) -> None:
    first = mount()
    (first.directory / "kept").mkdir()
    with start_writer(first.directory / "kept", 0, 10_000) as writer:
        assert writer.stdout is not None
        synced = [int(writer.stdout.readline()) for _ in range(10)]
        first.process.kill()
        synced += [int(line) for line in writer.stdout]  # until the writer fails
    assert writer.returncode != 0
    first.process.wait()
    for call in (
        lambda: os.listdir(first.directory),
        lambda: (first.directory / "new").write_text("for the directory below"),
        (first.directory / "folder").mkdir,
    ):
        assert _errno_of(call) in DEAD_MOUNT_ERRNOS
    for name in cluster.nodes:
        cluster.kill(name)
    for name in cluster.nodes:
        cluster.start(name, wait=False)
    cluster.wait_ready()
    with ThreadPoolExecutor() as pool:
        knocking = pool.submit(wait_for, lambda: _errno_of((first.directory / "knock").mkdir) == 0, "the mount")
        first.start()
        knocking.result()
    for number in synced:
        assert (first.directory / "kept" / f"{number}").read_bytes() == expected_contents(number)
    assert first.stop() == 0
    if CAN_MOUNT_BENEATH:
        assert os.listdir(first.directory) == []  # no program reached the underlying directory


@pytest.mark.deep
def test_mount_killed_while_its_root_changes_returns_errors(
    cluster: LocalCluster, mount: Callable[..., MountProcess]
) -> None:
    """The mount process must not access its own mount: it would wait for itself, and programs would hang."""
    mounted = mount()
    with cluster.client() as client:
        for number in range(8):
            while not os.path.ismount(mounted.directory):
                time.sleep(0.01)
            client.write(f"/new.{number}", b"")  # reported to the mount while it dies
            mounted.process.kill()
            mounted.process.wait(_TIMEOUT_S)
            assert _errno_of(lambda: os.listdir(mounted.directory)) in DEAD_MOUNT_ERRNOS
            mounted.start()
    assert mounted.stop() == 0


def test_unmount_saves_open_files(cluster: LocalCluster, mount: Callable[..., MountProcess]) -> None:
    mounted = mount()
    (mounted.directory / "folder").mkdir()
    file = os.open(mounted.directory / "folder" / "file", os.O_CREAT | os.O_WRONLY)
    os.write(file, b"not closed")
    seen = (mounted.directory / "folder").stat()
    subprocess.run(["umount", "--lazy", mounted.directory], check=True)
    assert mounted.stop() == 0
    for call in (os.fsync, os.close):
        with pytest.raises(OSError):
            call(file)
    again = mount().directory
    assert (again / "folder" / "file").read_bytes() == b"not closed"
    assert (again / "folder").stat().st_mtime_ns == seen.st_mtime_ns
    subprocess.run(["umount", again], check=True)


@pytest.mark.deep
def test_unmount_without_a_cluster_copies_unsaved_files_locally(
    cluster: LocalCluster, mount: Callable[..., MountProcess], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nothing is lost: unsaved files, and the latest data of rejected ones, are copied locally."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    mounts = {"hard": mount(), "soft": mount("-o", "soft,timeo=10"), "late": mount("-o", "writeback")}
    (mounts["late"].directory / "full").mkdir()
    fsync_directory(mounts["late"].directory)
    with cluster.client() as fs:
        fs.admin.quotas.set("/full", bytes_max=10)
    rejected = os.open(mounts["late"].directory / "full" / "refused", os.O_CREAT | os.O_WRONLY)
    os.write(rejected, b"eleven byte")
    assert _errno_of(lambda: os.fsync(rejected)) == errno.EDQUOT
    with ExitStack() as stack:
        holders = [
            stack.enter_context(
                subprocess.Popen(
                    [sys.executable, "-c", DIRTY_FILE_SCRIPT, str(mounts[name].directory / f"held-{name}")],
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                )
            )
            for name in ("hard", "soft")
        ]
        for holder in holders:
            assert holder.stdout is not None
            holder.stdout.readline()
        stack.enter_context(pause_nodes(cluster, *cluster.nodes))
        os.write(rejected, b", and more")
        os.close(rejected)
        for holder in holders:
            holder.kill()
            holder.wait()
        for mounted in mounts.values():
            subprocess.run(["umount", mounted.directory], check=True, timeout=_TIMEOUT_S)
        assert [mounted.process.wait(_TIMEOUT_S) for mounted in mounts.values()] == [0, 0, 0]
    copies = {
        unsaved.path: unsaved.file.read_bytes() for unsaved in list_unsaved(tmp_path / "state" / "raftfs" / "unsaved")
    }
    assert copies.pop("/full/refused") == b"eleven byte, and more"
    cluster.wait_ready()
    with cluster.client() as fs:  # a slow machine may have saved them before the nodes were paused
        assert [copies.get(path) or fs.read(path) for path in ("/held-hard", "/held-soft")] == [b"x", b"x"]


@pytest.fixture(scope="module")
def asking() -> Iterator[LocalCluster]:
    """A cluster with access control."""
    skip_unless_mountable()
    with LocalCluster(nodes=1, auth=True) as cluster:
        yield cluster


@pytest.mark.sample(1)
@pytest.mark.parametrize("options", ["", ",writeback"])
def test_writes_outside_the_token_scope_are_rejected(asking: LocalCluster, tmp_path: Path, options: str) -> None:
    """The calls fail immediately, and the modes show that the files are read-only."""
    folder = f"part{len(options)}"
    token = tmp_path / "token"
    with asking.client() as fs:
        fs.mkdir(f"/{folder}")
        fs.write("/log", b"first\n")
        fs.write(f"/{folder}/log", b"first\n")
        token.write_text(fs.admin.tokens.create(folder, ["reader:/", f"writer:/{folder}"]))
        revision = fs.stat("/log").revision
        mounted = MountProcess(tmp_path / "mount", asking.url, "-o", f"token=@{token}{options}")
        top = mounted.directory
        (top / folder / "new").mkdir()
        with (top / folder / "log").open("a") as log:
            log.write("second\n")
            fcntl.flock(log, fcntl.LOCK_EX)
        for call in (
            lambda: os.open(top / "log", os.O_WRONLY | os.O_APPEND),
            lambda: os.open(top / "log", os.O_RDWR),
            lambda: os.open(top / "new", os.O_CREAT | os.O_WRONLY),
            lambda: os.truncate(top / "log", 0),
            lambda: os.chmod(top / "log", 0o600),
            lambda: os.utime(top / "log"),
            lambda: os.setxattr(top / "log", "user.colour", b"red"),
            lambda: os.rename(top / "log", top / folder / "moved"),
            lambda: os.rename(top / folder / "log", top / "moved"),
            lambda: os.symlink("log", top / "link"),
            (top / "log").unlink,
            (top / folder).rmdir,
            (top / "directory").mkdir,
        ):
            assert _errno_of(call) in (errno.EACCES, errno.ENOTEMPTY)
        modes = [(top / name).stat().st_mode & 0o777 for name in ("", "log", folder, f"{folder}/log")]
        assert modes == [0o555, 0o444, 0o755, 0o644]
        assert (top / "log").read_text() == "first\n"
        assert fs.stat("/log").revision == revision
        assert fs.read(f"/{folder}/log") == b"first\nsecond\n"
        assert sorted(entry.name for entry in fs.list("/") if not entry.name.startswith("part")) == ["log"]
        fs.remove("/log")
        mounted.stop()


@pytest.mark.deep
def test_a_scoped_token_locks_only_its_own_files(asking: LocalCluster, tmp_path: Path) -> None:
    """It can lock its own files after a rename or deletion, but other files not even by inode number."""
    with asking.client() as fs:
        fs.mkdir("/part-locks")
        foreign = fs.write("/part-foreign", b"").inode
        (token := tmp_path / "token").write_text(fs.admin.tokens.create("locker", ["writer:/part-locks"]))
        mounted = MountProcess(tmp_path / "mount", f"{asking.url}:/part-locks", "-o", f"token=@{token}")
        with (mounted.directory / "a").open("wb") as renamed, (mounted.directory / "b").open("wb") as deleted:
            fs.rename("/part-locks/a", "/part-locks/c")
            fs.remove("/part-locks/b")
            for file in (renamed, deleted):
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        mounted.stop()

    async def lock_foreign() -> None:
        store = MountClient(asking.url, token=token.read_text())
        async with store, store.lease("/part-locks/lease") as lease:
            target = FileLockTarget("/part-locks/c", foreign)
            with pytest.raises(NotFound):
                await store.lock(target, lease, RangeLock(1, "read", 0, 1))
            with pytest.raises(NotFound):
                await store.delegate(target, lease, 1)
            with pytest.raises(NotFound):
                await store.list_locks(target)

    asyncio.run(lock_foreign())


@pytest.mark.deep
def test_token_file_with_a_relative_path_is_reread(asking: LocalCluster, tmp_path: Path) -> None:
    """The mount rereads the token file, and runs in a different working directory than the command did."""
    assert asking.token is not None
    (tmp_path / "token").write_bytes(asking.token.read_bytes())
    (tmp_path / "files").mkdir()
    subprocess.run(
        [*raftfs_command(), "-e", asking.url, "mount", "files"],
        cwd=tmp_path,
        check=True,
        timeout=_TIMEOUT_S,
        env=raftfs_environment() | {"RAFTFS_TOKEN": "@token"},
    )
    try:
        (tmp_path / "files" / "relative").write_text("text")
        with asking.client() as fs:
            assert fs.read("/relative") == b"text"
        (tmp_path / "token").rename(tmp_path / "away")
        assert _errno_of((tmp_path / "files" / "relative").read_text) == errno.EACCES
        (tmp_path / "away").rename(tmp_path / "token")
        assert (tmp_path / "files" / "relative").read_text() == "text"
    finally:
        subprocess.run(["umount", tmp_path / "files"], check=True)


def test_revoked_or_downgraded_token_makes_writes_fail(asking: LocalCluster, tmp_path: Path) -> None:
    with asking.client() as fs:
        fs.mkdir("/home")
        token = tmp_path / "token"
        token.write_text(fs.admin.tokens.create("ada", ["writer:/home"]))
        mounted = MountProcess(tmp_path / "mount", f"{asking.url}:/home", "-o", f"token=@{token}")
        file = mounted.directory / "file"
        file.write_text("one")
        fs.admin.tokens.revoke("ada")
        wait_for(lambda: _errno_of(lambda: file.write_text("two")) == errno.EACCES, "the end of the token")
        assert fs.read("/home/file") in (b"one", b"")
        token.write_text(fs.admin.tokens.create("ada", ["reader:/home"]))
        wait_for(lambda: _errno_of(file.read_text) == 0, "the new token")
        assert _errno_of(lambda: file.write_text("three")) == errno.EACCES
        with pytest.raises(PermissionError):
            (mounted.directory / "new").mkdir()
        mounted.stop()


def test_directory_locks_are_local_for_a_reader_and_denied_after_a_revocation(
    asking: LocalCluster, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    def lock_directory() -> None:
        with open_directory(mounted.directory) as directory:
            fcntl.flock(directory, fcntl.LOCK_EX | fcntl.LOCK_NB)

    with asking.client() as fs:
        fs.mkdir("/part-jobs")
        token = tmp_path / "token"
        token.write_text(fs.admin.tokens.create("worker", ["writer:/part-jobs"]))
        mounted = MountProcess(tmp_path / "mount", f"{asking.url}:/part-jobs", "-o", f"token=@{token}")
        try:
            fs.admin.tokens.revoke("worker")
            assert _errno_of(lock_directory) == errno.EACCES
            token.write_text(fs.admin.tokens.create("worker", ["reader:/part-jobs"]))
            wait_for(lambda: _errno_of(lock_directory) == 0, "a local lock")
            lock_directory()
        finally:
            mounted.stop()
    assert capfd.readouterr().err.count("exclude only programs on this machine") == 1


def _errno_of(call: Callable[[], object]) -> int:
    try:
        call()
    except OSError as error:
        return error.errno or 0
    return 0


# Increments a counter in a database, one transaction at a time, and prints each committed number.
COUNTER_SCRIPT = """
import os, sqlite3, sys, time
db = sqlite3.connect(sys.argv[1], timeout=120, isolation_level=None)
for _ in range(int(sys.argv[2])):
    db.execute("BEGIN IMMEDIATE")
    (number,) = db.execute("SELECT count(*) FROM line").fetchone()
    db.execute("INSERT INTO line VALUES (?, ?)", (number, os.urandom(3000)))
    db.execute("COMMIT")
    print(number, flush=True)
    time.sleep(0.01)
"""


def test_sqlite_on_two_machines_survives_leader_failures(
    cluster: LocalCluster, mount: Callable[..., MountProcess]
) -> None:
    """The first machine holds the delegation when the second starts, and the database is large enough for patches."""
    paths = [mount().directory / "counted" for _ in range(2)]
    with closing(sqlite3.connect(paths[0])) as db:
        db.executescript("CREATE TABLE line (number, data); CREATE TABLE big AS SELECT randomblob(500000)")
    numbers = []
    with ExitStack() as stack:
        programs = []
        for path in paths:
            command = [sys.executable, "-c", COUNTER_SCRIPT, str(path), "25"]
            programs.append(stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True)))
            numbers.append(int(programs[-1].stdout.readline()))
            cluster.kill(leader := cluster.leader())
            cluster.start(leader)
        numbers += [int(line) for program in programs for line in program.stdout]
    assert sorted(numbers) == list(range(50))
    with closing(sqlite3.connect(paths[1])) as db:
        assert db.execute("PRAGMA integrity_check").fetchone() == ("ok",)
        assert db.execute("SELECT count(DISTINCT number) FROM line").fetchone() == (50,)


@pytest.mark.parametrize("is_synced", [False, True])
def test_machine_that_lost_its_locks_cannot_change_the_journal(
    cluster: LocalCluster, mount: Callable[..., MountProcess], is_synced: bool
) -> None:
    folder = mount().directory / f"journaled-{is_synced}"
    folder.mkdir()
    with (folder / "db").open("wb", buffering=0) as db, cluster.client() as fs:
        fcntl.lockf(db, fcntl.LOCK_EX)
        journal = os.open(folder / "db-journal", os.O_WRONLY | os.O_CREAT)
        if is_synced:
            os.fsync(journal)
        for lease in fs.leases.list():
            fs.leases.release(lease.name)
        os.write(journal, b"old pages")
        assert _errno_of(lambda: os.fsync(journal)) == errno.EIO
        _errno_of(lambda: os.close(journal))
        fs.write(f"/{folder.name}/db-journal", b"of another machine")
        wait_for(lambda: _errno_of(lambda: fcntl.lockf(db, fcntl.LOCK_EX)) == errno.ENOLCK, "the end of the locks")
        assert _errno_of((folder / "db-journal").unlink) == errno.EIO
        assert fs.read(f"/{folder.name}/db-journal") == b"of another machine"
    with (folder / "db").open("r+b") as db:
        fcntl.lockf(db, fcntl.LOCK_EX)
        (folder / "db-journal").unlink()
