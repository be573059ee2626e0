"""A mount's memory is bounded for every access pattern, and no file can use up the share of the others."""

import errno
import os
import random
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from tests.interfaces.mount.conftest import MountProcess, SharedDirectory

pytestmark = pytest.mark.cluster

MIB = 1 << 20


@pytest.fixture
def mount(place: SharedDirectory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[MountProcess]:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    mounted = MountProcess(tmp_path / "mount", f"{place.fs.options.endpoints[0]}:{place.path}")
    yield mounted
    assert mounted.stop() == 0


def peak_mib(mount: MountProcess) -> int:
    lines = Path(f"/proc/{mount.process.pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("VmHWM")) // 1024


def create_sparse_file(file: Path, mib: int) -> None:
    with file.open("wb") as opened:
        opened.truncate(mib * MIB)


@pytest.mark.parametrize("order", ["backwards", pytest.param("shuffled", marks=pytest.mark.deep)])
def test_short_reads_across_a_large_file_use_bounded_memory(
    place: SharedDirectory, mount: MountProcess, order: str
) -> None:
    create_sparse_file(place.here / "large", 320)
    starts = list(range(312, -1, -8))
    if order == "shuffled":
        random.Random(1).shuffle(starts)
    before = peak_mib(mount)
    with (mount.directory / "large").open("rb", buffering=0) as file:
        for start in starts:
            file.seek(start * MIB)
            assert all(file.read(MIB // 16) == bytes(MIB // 16) for _ in range(16))
    assert peak_mib(mount) - before < 100


@pytest.mark.deep
def test_sequential_reads_of_many_files_use_bounded_memory(place: SharedDirectory, mount: MountProcess) -> None:
    create_sparse_file(place.here / "0", 20)
    for number in range(1, 50):
        place.fs.copy(f"{place.path}/0", f"{place.path}/{number}")
    before = peak_mib(mount)
    with ExitStack() as stack:
        files = [stack.enter_context((mount.directory / f"{number}").open("rb", buffering=0)) for number in range(50)]
        for _ in range(16):
            assert all(file.read(MIB // 16) == bytes(MIB // 16) for file in files)
    assert peak_mib(mount) - before < 450


def test_writes_to_a_deleted_log_do_not_block_other_files(place: SharedDirectory, mount: MountProcess) -> None:
    before = peak_mib(mount)
    with (mount.directory / "log").open("ab+", buffering=0) as log:
        (mount.directory / "log").unlink()
        for number in range(270):
            log.write(bytes([number % 251]) * MIB)
        (mount.directory / "other").write_bytes(bytes(MIB))
        assert [os.pread(log.fileno(), 1, number * MIB)[0] for number in (0, 100, 269)] == [0, 100, 18]
    assert place.fs.stat(f"{place.path}/other").size == MIB
    assert peak_mib(mount) - before < 64


def test_a_deleted_file_behaves_like_a_local_one(place: SharedDirectory, tmp_path: Path) -> None:
    rng = random.Random(1)
    for folder in (place.here, tmp_path):
        (folder / "file").write_bytes(b"stored" * MIB)
    files = [os.open(folder / "file", os.O_RDWR) for folder in (place.here, tmp_path)]
    try:
        (place.here / "file").unlink()
        for step in range(60):
            start, data = rng.randrange(12 * MIB), rng.randbytes(rng.randrange(MIB))
            for file in files:
                os.ftruncate(file, start) if step % 16 == 15 else os.pwrite(file, data, start)
            if step % 10 == 9:
                os.posix_fadvise(files[0], 0, 0, os.POSIX_FADV_DONTNEED)
                assert len({os.pread(file, 14 * MIB, 0) for file in files}) == 1
    finally:
        for file in files:
            os.close(file)


@pytest.mark.deep
@pytest.mark.parametrize("flags", [0, pytest.param(os.O_APPEND, marks=pytest.mark.deep)], ids=["write", "append"])
def test_files_over_their_quota_do_not_block_other_files(
    place: SharedDirectory, mount: MountProcess, flags: int
) -> None:
    place.fs.mkdir(f"{place.path}/full")
    place.fs.admin.quotas.set(f"{place.path}/full", bytes_max=1)
    files = [os.open(mount.directory / f"full/{n}", os.O_WRONLY | os.O_CREAT | flags) for n in range(90)]
    for file in files:
        with suppress(OSError):
            os.write(file, bytes(3 * MIB))
    (mount.directory / "other").write_bytes(bytes(4 * MIB))
    assert place.fs.stat(f"{place.path}/other").size == 4 * MIB
    for file in files:
        with pytest.raises(OSError) as rejected:
            os.close(file)
        assert rejected.value.errno in (errno.EDQUOT, errno.EIO)
