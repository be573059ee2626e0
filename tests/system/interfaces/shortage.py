"""Episodes on a nearly full disk, in which readers stay open until the history behind them is pruned for space."""

import random
import time
from collections.abc import Iterable
from contextlib import ExitStack
from dataclasses import dataclass
from typing import IO

from urllib3.exceptions import HTTPError

from raftfs.errors import Pruned, RaftfsError
from tests.support.host_resources import MIB
from tests.support.next_release import SourceEdit
from tests.system.interfaces.adapters import HTTP_INTERFACES, MOUNTS
from tests.system.interfaces.adapters.http import expect_status
from tests.system.interfaces.deployment import PATIENT_S, Deployment
from tests.system.interfaces.episode import Episode
from tests.system.interfaces.generation import MEDIUM_SIZES, SMALL_SIZES, TINY_SIZES, Mix
from tests.system.interfaces.nearly_full_disk import SHORTFALL_BYTES
from tests.system.interfaces.operations import OPERATIONS, names, reads, writes
from tests.system.interfaces.outcomes import Difference, expect_content
from tests.system.interfaces.steps import Step

WINDOW_S = 10
SHORT_WINDOW: SourceEdit = ("limits.py", "HISTORY_READ_S: Final = 300", f"HISTORY_READ_S: Final = {WINDOW_S}")
"""The read window is part of the data format, so only a copy of the code can have one that a test can wait for."""

PRUNED_IN_WINDOW = "pruned within the read window"
PRUNED_UNDER_HOLD = "pruned under a hold"

_CHANGING_INTERFACES = ("library", "s3", "webdav", *MOUNTS)
_LARGE_BYTES = 24 * MIB  # more than read-ahead and socket buffers take
_STEPS_PER_READER = 4
_POLL_S = 0.25


def shortage_mix(mix: Mix) -> Mix:
    """The default operations are those that neither need the history, nor protect it as versioning does."""
    modules = {module.__name__ for module in (names, reads, writes)}
    only = [name for name, operation in OPERATIONS.items() if operation.__module__ in modules]
    return Mix(mix.only or only, mix.sizes or (*TINY_SIZES, *SMALL_SIZES, *MEDIUM_SIZES[::3]), faults=())


@dataclass(frozen=True)
class _Reader:
    via: str
    path: str
    file: IO[bytes]
    content: bytes


class ShortageEpisode(Episode):
    """The numbers of the steps determine the readers, so that a sequence can be shrunk and replayed."""

    def __init__(self, deployment: Deployment) -> None:
        super().__init__(deployment)
        self._library = self._patient.library
        self._readers: list[_Reader] = []
        self._open_files = ExitStack()

    def _run_steps(self, steps: Iterable[Step]) -> None:
        try:
            with self._open_files:
                super()._run_steps(steps)
                self._end_versions_under_readers()
                self._await_pruning()
                time.sleep(WINDOW_S + 3)  # a download notices a pruned version only when its chunks are collected
                self._finish_readers()
        finally:
            self._fs.remove(self._library.root, recursive=True)

    def _run_step(self, step: Step) -> bool:
        if self.model.files and step.number % _STEPS_PER_READER == 0:
            path = random.Random(step.number).choice(sorted(self.model.files))
            # Not on a mount, where an open file shows the changes that mounts make.
            self._open("library", path, self.model.content(path))
        return super()._run_step(step)

    def _open(self, via: str, path: str, content: bytes) -> None:
        if via in HTTP_INTERFACES:
            url = self._patient[via].url("GET", path)
            file = expect_status(self._deployment.http.request("GET", url, preload_content=False), 200)
        else:
            file = self._patient[via].open(path)
        self._readers.append(_Reader(via, path, self._open_files.enter_context(file), content))

    def _end_versions_under_readers(self) -> None:
        """Open a large file through each interface, and replace or delete it."""
        rng = random.Random(str(self.steps[-1:]))
        for via in (*HTTP_INTERFACES, "library", rng.choice(MOUNTS)):
            content = self._unique_bytes(via, _LARGE_BYTES)
            self._library.write(via, content)
            self._open(via, via, content)
            changer = rng.choice(_CHANGING_INTERFACES)
            would_see_write = via in MOUNTS and changer in MOUNTS  # a mount overwrites in place
            if changer == via or would_see_write or rng.random() < 0.5:
                self._patient[changer].remove(via)
            else:
                self._patient[changer].write(via, b"replaced")

    def _unique_bytes(self, name: str, size: int) -> bytes:
        """No other version keeps their chunks."""
        return random.Random(f"{self.bucket}/{name}").randbytes(size)

    def _await_pruning(self) -> None:
        """Read a version without a hold until it is pruned. All that the readers need has ended before it."""
        # It is large enough to relieve the shortage by itself.
        content = self._unique_bytes("unheld", SHORTFALL_BYTES + MIB)
        self._library.write("unheld", content)
        revision = self._fs.revision()
        ended_s = time.monotonic()
        self._library.write("unheld", b"replaced")
        while time.monotonic() < ended_s + 2 * PATIENT_S:
            try:
                found = self._fs.stat(self._library.absolute("unheld"), revision=revision)
            except Pruned:
                if (age_s := time.monotonic() - ended_s) < WINDOW_S - 1:  # the cluster time lags a little
                    raise Difference(PRUNED_IN_WINDOW, f"a version was gone after {age_s:.1f} s") from None
                self.counts["pruned for space"] += 1
                return
            if found.size != len(content):
                raise Difference("wrong size", f"revision {revision} has {found}")
            time.sleep(_POLL_S)
        raise Difference("not pruned", "the bucket keeps its history despite the shortage")

    def _finish_readers(self) -> None:
        for reader in self._readers:
            what = f"{reader.path}, open through {reader.via},"
            try:
                found = reader.file.read()
            except (OSError, RaftfsError, HTTPError) as error:
                raise Difference(PRUNED_UNDER_HOLD, f"{what} fails with {error!r}") from error
            expect_content(what, found, reader.content)
            self.counts[f"long read:{reader.via}"] += 1
