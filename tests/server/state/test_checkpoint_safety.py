"""A checkpoint allows deleting the Raft log, so it must make the state durable however it is paced."""

import random
import shutil
from contextlib import ExitStack
from pathlib import Path

import pytest

from raftfs.common.disk import fsync
from raftfs.server.state import commands as c
from raftfs.server.state.storage.page_checksums import PageChecksums, sidecar_path
from tests.server.state.driver import Driver

PAGE_BYTES = 4096


class VolatileDisk(fsync.Kernel):
    """Keeps in ``durable`` the content that each file of ``database`` had at its last fsync."""

    def __init__(self, database: Path, durable: Path) -> None:
        self._database = database
        self._durable = durable
        shutil.copytree(database.parent, durable, ignore=shutil.ignore_patterns("*-shm"))

    def sync_data(self, fd: int, path: Path) -> None:
        if not path.is_relative_to(self._database.parent):
            return
        self._keep(path)
        if path == PageChecksums(self._database).path:  # follows a complete copy, in which SQLite syncs both files
            self._keep(self._database)
            self._keep(sidecar_path(self._database, "-wal"))

    def sync_directory(self, fd: int, path: Path) -> None:
        """Do nothing: here, a name is durable with its file."""

    def _keep(self, path: Path) -> None:
        copy = self._durable / path.relative_to(self._database.parent)
        copy.parent.mkdir(exist_ok=True)
        shutil.copyfile(path, copy)

    def cut_power(self, target: Path, rng: random.Random) -> Path:
        """Return a copy of the database with what was synced, and some of the pages that were only written."""
        database = shutil.copytree(self._durable, target) / self._database.name
        written = self._database.read_bytes()
        chance = rng.choice((0, 0.5, 1))
        with database.open("r+b") as file:
            for offset in range(0, len(written), PAGE_BYTES):
                if rng.random() < chance:
                    file.seek(offset)
                    file.write(written[offset : offset + PAGE_BYTES])
        return database


@pytest.mark.parametrize("seed", range(6))
def test_checkpoint_survives_a_power_failure_whatever_the_pacing(tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    (tmp_path / "live").mkdir()
    files: dict[str, bytes] = {}
    with Driver(tmp_path / "live" / "state.db") as driver, ExitStack() as reading:
        wal = driver.machine.wal
        wal.checkpoint()
        disk = VolatileDisk(driver.path, tmp_path / "durable")

        def write() -> None:
            path = f"/{rng.randrange(20)}"
            files[path] = rng.randbytes(rng.choice((10, 3_000, 20_000)))
            command = c.CommitFile(path, len(files[path]), data=files[path])
            # Not through the driver, which would ask the real pacer.
            driver.machine.apply(driver.machine.applied_index + 1, 1, [c.encode(c.Envelope(command, driver.now_ms))])

        def start_reading() -> None:
            reading.close()
            reading.enter_context(driver.reader.transaction())
            driver.reader.applied_position()
            write()  # a checkpoint gives up at once for a reader that is behind, but would wait for any other

        steps = [write, write, write, wal.try_empty, wal.copy_to_page_cache, start_reading, reading.close]
        with fsync.simulated(disk):
            for number in range(10):
                for _ in range(rng.randint(1, 12)):
                    rng.choice(steps)()
                wal.checkpoint(should_copy=rng.random() < 0.5)

                with Driver(disk.cut_power(tmp_path / str(number), rng)) as restarted:
                    assert restarted.machine.applied_index == driver.machine.applied_index
                    assert restarted.machine.state_hash == driver.machine.state_hash
                    assert {path: restarted.read(path) for path in files} == files
