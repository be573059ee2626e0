"""Two machines change one file concurrently, in rounds. The mount guarantees that:

- a file that is opened after another machine has closed it contains everything written there;
- data that different machines write at different offsets is all present once both have closed the file;
- each append appears once, complete, and in its machine's order;
- a file that one machine extended or truncated has that length, unless another has written past it;
- a program reads its own writes;
- a program that acquires a lock reads what was written under the lock before, and holds it exclusively, even if the
  file is renamed;
- a file stays the same file for its readers while other machines write, append to or overwrite it;
- all machines show the same mtime for the directory;
- remote changes to the mode, times or name do not affect the data.
"""

import errno
import fcntl
import os
import random
import re
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Final

from tests.interfaces.mount.conftest import wait_for_kernel_cache_expiry
from tests.interfaces.mount.model_checking.single_mount import fallocate, write_mapped
from tests.interfaces.mount.model_checking.trace import OperationTrace, read_path, result_or_errno
from tests.support.clusters import wait_until

_ROUNDS: Final = 25
_ACTIONS_MAX: Final = 12
_PAGE_BYTES: Final = 4096
_PUNCH_HOLE: Final = 1 | 2
_APPENDED_RECORD: Final = re.compile(rb"<(\d):(\d+)=*>")


class TwoMountCheck:
    """Random concurrent changes to one file. ``folders``: the same directory, as each machine sees it."""

    def __init__(self, folders: Sequence[str], seed: int) -> None:
        self._folders, self._rng = folders, random.Random(seed)
        self._trace = OperationTrace(f"seed {seed}, two mounts")
        self._name, self._number = "0", 0
        self._expected = bytearray()
        self._pool = ThreadPoolExecutor(len(folders))

    def run(self) -> None:
        """Run all rounds, and raise Difference if a guarantee is violated."""
        rng = self._rng
        self._expected = bytearray(rng.randbytes(rng.choice([10, 5000, 50_000, 50_000, 9_000_000])))
        with open(f"{self._folders[0]}/{self._name}", "wb") as file:
            file.write(self._expected)
        frequent = [self._write_disjoint_blocks, self._append]
        with self._pool:
            for _ in range(_ROUNDS):
                rng.choice([*frequent * 2, self._resize, self._write_under_lock, self._overwrite])()
        self._compare_directory_times()

    def _open(self, flags: int = 0) -> list[int]:
        return [os.open(f"{folder}/{self._name}", os.O_RDWR | flags) for folder in self._folders]

    def _close(self, *files: int) -> None:
        """Close all files concurrently."""
        self._trace.record("all close")
        for result in self._pool.map(lambda file: result_or_errno(lambda: os.close(file)), files):
            self._trace.assert_equal("close", result, None)

    def _compare_contents(self) -> None:
        for machine, folder in enumerate(self._folders):
            found = read_path(f"{folder}/{self._name}")
            self._trace.assert_equal(f"what {machine} reads of {self._name}", found, bytes(self._expected))
            os.stat(f"{folder}/{self._name}")  # fills the kernel's attribute cache

    def _compare_directory_times(self) -> None:
        wait_for_kernel_cache_expiry()
        first, *others = (os.stat(folder).st_mtime_ns for folder in self._folders)
        for machine, mtime_ns in enumerate(others, 1):
            self._trace.assert_equal(f"the directory's mtime on {machine}", mtime_ns, first)

    def _overwrite(self) -> None:
        """Overwrite the file with O_TRUNC on one machine, while all machines have it open for reading."""
        readers = [os.open(f"{folder}/{self._name}", os.O_RDONLY) for folder in self._folders]
        machine, path = self._choose_machine()
        self._expected = bytearray(self._rng.randbytes(self._rng.choice([10, 5000, 50_000])))
        self._trace.record(f"{machine}: overwrites with {len(self._expected)}")
        file = os.open(path, os.O_WRONLY | os.O_TRUNC | self._rng.choice([0, os.O_APPEND]))
        old_name = self._name
        self._change_metadata_or_name()
        os.write(file, self._expected)
        self._close(file)
        self._compare_contents()
        if self._name != old_name:  # opening the new name does not refresh a descriptor of the old one; the watch does
            with suppress(AssertionError):  # the comparison below adds the trace
                wait_until("the watch", lambda: all(os.pread(one, 100_000, 0) == self._expected for one in readers))
        for machine, reader in enumerate(readers):
            found = os.pread(reader, 100_000, 0)
            self._trace.assert_equal(f"what {machine} reads through an older descriptor", found, bytes(self._expected))
        self._close(*readers)

    def _change_metadata_or_name(self) -> None:
        """Randomly change the mode, the times or the name, but no data."""
        machine, path = self._choose_machine()
        kind = self._rng.randrange(12)
        if kind == 0:
            self._trace.record(f"{machine} changes the mode")
            os.chmod(path, self._rng.choice([0o600, 0o644]))
        elif kind == 1:
            self._trace.record(f"{machine} changes the times")
            os.utime(path, (1, self._rng.randrange(10**9)))
        elif kind == 2:
            self._number += 1
            old, self._name = self._name, str(self._number)
            self._trace.record(f"{machine} renames {old} to {self._name}")
            os.rename(path, f"{self._folders[machine]}/{self._name}")

    def _choose_machine(self) -> tuple[int, str]:
        machine = self._rng.randrange(len(self._folders))
        return machine, f"{self._folders[machine]}/{self._name}"

    def _write_disjoint_blocks(self) -> None:
        """Write in place, with the machines owning alternate blocks of the file."""
        block = self._rng.choice([100, _PAGE_BYTES, 10 * _PAGE_BYTES])
        ways: list[Callable[[int, int, bytes], None]] = [self._write, self._write, self._punch]
        if block % _PAGE_BYTES == 0:
            ways.append(write_mapped)
        files = self._open()
        for _ in range(self._rng.randrange(1, _ACTIONS_MAX)):
            self._change_metadata_or_name()
            machine = self._rng.randrange(len(files))
            starts = range(machine * block, len(self._expected), len(files) * block)
            if starts:
                start = self._rng.choice(starts)
                length = min(self._rng.randrange(1, block + 1), len(self._expected) - start)
                way = self._rng.choice(ways)
                data = bytes(length) if way == self._punch else self._rng.randbytes(length)
                self._trace.record(f"{machine}: {way.__name__} {length} at {start}")
                way(files[machine], start, data)
                self._expected[start : start + length] = data
                self._trace.assert_equal(f"{machine} reads its own", os.pread(files[machine], length, start), data)
        self._close(*files)
        self._compare_contents()

    @staticmethod
    def _write(file: int, start: int, data: bytes) -> None:
        os.pwrite(file, data, start)

    @staticmethod
    def _punch(file: int, start: int, data: bytes) -> None:
        fallocate(file, _PUNCH_HOLE, start, len(data))

    def _append(self) -> None:
        """Append from both machines, which may also overwrite existing data."""
        files, positioned = self._open(os.O_APPEND), self._open()
        before = len(self._expected)
        written: list[list[bytes]] = [[] for _ in files]
        for number in range(self._rng.randrange(1, _ACTIONS_MAX)):
            self._change_metadata_or_name()
            machine = self._rng.randrange(len(files))
            if before > machine and self._rng.random() < 0.3:
                start, data = self._rng.randrange(machine, before, 2), self._rng.randbytes(1)
                self._trace.record(f"{machine}: writes 1 at {start}")
                os.pwrite(positioned[machine], data, start)
                self._expected[start : start + 1] = data
            else:
                record = b"<%d:%d%s>" % (machine, number, b"=" * self._rng.choice([0, 50, 5000]))
                self._trace.record(f"{machine}: appends {len(record)}")
                os.write(files[machine], record)
                written[machine].append(record)
        self._close(*files, *positioned)
        found, other = (read_path(f"{folder}/{self._name}") for folder in self._folders)
        self._trace.assert_equal("what 0 and 1 read", found, other)
        shown = re.sub(rb"=+", lambda run: b"=%d" % len(run[0]), found[before:])
        self._trace.record(f"found behind {before}: {shown!r}")
        for machine, records in enumerate(written):
            appended = [match[0] for match in _APPENDED_RECORD.finditer(found, before) if int(match[1]) == machine]
            self._trace.assert_equal(f"what {machine} has appended", b" ".join(appended), b" ".join(records))
        self._trace.assert_equal("length", len(found), before + sum(map(len, written[0] + written[1])))
        self._expected += found[before:]
        self._compare_contents()

    def _write_under_lock(self) -> None:
        """Change the file under a lock from both machines. The first to lock it gets the delegation."""
        files, rng = self._open(), self._rng
        machine = rng.randrange(len(files))
        for _ in range(rng.randrange(1, _ACTIONS_MAX)):
            machine ^= rng.random() < 0.4
            fcntl.flock(files[machine], fcntl.LOCK_EX | fcntl.LOCK_NB)
            found = os.pread(files[machine], 100_000, 0)
            self._trace.assert_equal(f"what {machine} reads under the lock", found, bytes(self._expected[:100_000]))
            start, data = rng.randrange(len(found) + 1), rng.randbytes(rng.choice([1, 100, _PAGE_BYTES, 70_000]))
            self._trace.record(f"{machine}: has the lock, writes {len(data)} at {start}")
            os.pwrite(files[machine], data, start)
            self._expected[start : start + len(data)] = data
            self._change_metadata_or_name()
            if rng.random() < 0.3:
                result = result_or_errno(partial(fcntl.flock, files[1 - machine], fcntl.LOCK_SH | fcntl.LOCK_NB))
                self._trace.assert_equal(f"{1 - machine} asks for the lock", result, errno.errorcode[errno.EAGAIN])
            fcntl.flock(files[machine], fcntl.LOCK_UN)
        self._close(*files)
        self._compare_contents()

    def _resize(self) -> None:
        """Resize the file on one machine, while the other writes below the new length."""
        files, machine = self._open(), self._rng.randrange(len(self._folders))
        size = max(1, int(len(self._expected) * self._rng.choice([0.1, 0.9, 1.0, 1.1, 2.0]))) % 20_000_000
        start = self._rng.randrange(min(size, len(self._expected)) or 1)
        steps: list[Callable[[], object]] = [
            lambda: os.ftruncate(files[machine], size),
            lambda: os.pwrite(files[1 - machine], b"+", start),
        ]
        texts = [f"{machine}: truncates to {size}", f"{1 - machine}: writes 1 at {start}"]
        order = self._rng.choice([(0, 1), (1, 0)])
        for number in order:
            self._trace.record(texts[number])
            steps[number]()
            self._change_metadata_or_name()
        self._expected = self._expected[:size].ljust(size, b"\0")
        self._expected[start : start + 1] = b"+"
        self._close(*files)
        self._compare_contents()
