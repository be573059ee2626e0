"""Simulated clients for a bucket with expendable history: one rewrites it, and others keep reading an old revision."""

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

from raftfs import limits
from raftfs.common.buckets import BucketConfiguration
from raftfs.common.revisions import StoreRevision
from raftfs.errors import NotFound, Pruned, RaftfsError
from raftfs.server.service.files.uploading.body import UploadBody
from raftfs.server.service.options import ReadOptions, WriteOptions
from raftfs.server.service.service import Service
from raftfs.server.state import commands as c
from raftfs.server.state.reads.listings import list_entries
from tests.fault_injection.checkers.invariants import Violation
from tests.fault_injection.simulation.checks.large_files import block_content
from tests.fault_injection.simulation.workloads.client import ServiceCall, SimClient

WINDOW_RULE: Final = "a version outlasts the read window"
HOLD_RULE: Final = "a held version stays readable"

_BUCKET: Final = "/bucket"
_DIRECTORIES: Final = (f"{_BUCKET}/d", f"{_BUCKET}/e")
FILES: Final = [f"{directory}/{name}" for directory in (_BUCKET, *_DIRECTORIES) for name in "ab"]
_SIZES: Final = (100, 2000, 70_000, 300_000, 500_000)  # in the log, and in a chunk
_BLOCK_KEY: Final = "block"  # the metadata that says which bytes a version must have
_WRITE_PAUSE_S_MAX: Final = 8.0
_HELD_READ_PAUSE_S_MAX: Final = 15.0
_UNHELD_READ_PAUSE_S_MAX: Final = 120.0
_ATTEMPT_S: Final = 1.5
_PATIENCE_S: Final = 30.0  # much longer than any outage
_PROPOSAL_S_MAX: Final = 10.0  # a version ends at the time of its successor's proposal, but is visible until the commit


class RewritingClient(SimClient):
    async def create_bucket(self) -> None:
        expendable = BucketConfiguration(expendable_history=True)
        await self._send(c.SetSettings({"history_versions": limits.HISTORY_VERSIONS_MAX}))  # nothing else prunes
        await self._send(c.MakeDirectory(_BUCKET))
        await self._send(c.ConfigureBucket(_BUCKET, ["expendable_history"], expendable))
        for path in self._paths:
            await self._put(path)

    async def run(self) -> None:
        while not self.stopped:
            await asyncio.sleep(self._rng.random() * _WRITE_PAUSE_S_MAX)
            with suppress(RaftfsError):
                await self._change()

    async def _change(self) -> None:
        roll = self._rng.random()
        if roll < 0.8:
            await self._put(self._rng.choice(self._paths))
            return
        path, other = self._rng.sample(self._rng.choice((self._paths, _DIRECTORIES)), 2)
        if roll < 0.87:
            await self._send(c.Remove(path, recursive=True))
        elif roll < 0.95:
            await self._send(c.Rename(path, other, replace=True, parents=True))
        else:
            await self._send(c.Copy(path, other, replace=True, parents=True))

    async def _put(self, path: str) -> None:
        block = f"{self._rng.choice(_SIZES)}.{self._next_unique_value()}"
        data = block_content(block)
        command = c.CommitFile(path, 0, metadata={_BLOCK_KEY: block}, parents=True)
        options = WriteOptions(key=block, timeout_s=_ATTEMPT_S)
        await self._write(command, lambda service: service.uploads.put(command, UploadBody(data, len(data)), options))

    async def _send(self, command: c.Command) -> None:
        options = WriteOptions(key=self._next_unique_value(), timeout_s=_ATTEMPT_S)
        await self._write(command, lambda service: service.proposer.write(command, options))

    async def _write(self, command: c.Command, work: ServiceCall) -> None:
        result = await self._call_with_retry(work, mutation=True, timeout_s=_PATIENCE_S)
        self._trace("told", self.name, type(command).__name__, getattr(command, "path", command), result.revision)


@dataclass(frozen=True)
class OpenedTree:
    """A file or directory as a reader found it."""

    path: str
    revision: StoreRevision
    blocks: dict[str, str]  # by the path of each file
    opened_s: float


class LongReader(SimClient):
    """Reads on random nodes, and raises ``Violation`` for wrong bytes or for a protected version that is gone."""

    async def read_without_hold(self) -> None:
        """Read at random times, and last at the end of the read window."""
        tree = await self._open()
        end_s = tree.opened_s + limits.HISTORY_READ_S - _PROPOSAL_S_MAX
        while (left_s := end_s - _ATTEMPT_S - self._loop.now_s) > 0.01:
            await asyncio.sleep(min(left_s, self._rng.uniform(1, _UNHELD_READ_PAUSE_S_MAX)))
            problem = await self._find_unreadable(tree)
            if problem is not None and self._loop.now_s < end_s:
                raise Violation(WINDOW_RULE, problem)
            self._loop.event_counts["shortage: read in the window"] += 1

    async def read_with_hold(self) -> None:
        """Renew a hold and read now and then, for the last time after this client was stopped."""
        tree = await self._open()
        renewing = asyncio.ensure_future(self._renew_hold(tree))
        try:
            while not self.stopped:
                await asyncio.sleep(self._rng.uniform(1, _HELD_READ_PAUSE_S_MAX))
                is_overtaken = self._oracle.pruned_for_space_until > tree.revision
                problem = await self._find_unreadable(tree)
                if renewing.done():
                    return renewing.result()
                if problem is not None:
                    raise Violation(HOLD_RULE, problem)
                self._loop.event_counts["shortage: held read behind pruning"] += is_overtaken
        finally:
            renewing.cancel()

    async def _renew_hold(self, tree: OpenedTree) -> None:
        """Return once an outage has lasted so long that the hold may have expired."""

        async def renew(service: Service) -> None:
            with suppress(Pruned, NotFound):  # the next read reports it
                stat, _ = await service.files.stat(tree.path, ReadOptions(revision=tree.revision, timeout_s=_ATTEMPT_S))
                service.files.hold_open_entry(stat, tree.revision)

        timeout_s = limits.HOLD_GRACE_S - limits.OPEN_FILE_RENEWAL_S - _ATTEMPT_S
        with suppress(RaftfsError):
            while True:
                await self._call_with_retry(renew, mutation=False, timeout_s=timeout_s)
                await asyncio.sleep(limits.OPEN_FILE_RENEWAL_S)

    async def _open(self) -> OpenedTree:
        while True:
            path = self._rng.choice([*self._paths, *_DIRECTORIES, _BUCKET])
            opened_s = self._loop.now_s
            with suppress(RaftfsError):
                work = partial(_list_blocks, path, None)
                revision, blocks = await self._call_with_retry(work, mutation=False, timeout_s=None)
                self._trace("opened", self.name, path, revision)
                return OpenedTree(path, revision, blocks, opened_s)

    async def _find_unreadable(self, tree: OpenedTree) -> str | None:
        self._node_index = self._rng.randrange(len(self._nodes))
        what = f"{tree.path} at revision {tree.revision}"
        try:
            found = await self._call_with_retry(partial(_read_files, tree), mutation=False, timeout_s=_PATIENCE_S)
        except RaftfsError as error:
            return f"{what}, opened {self._loop.now_s - tree.opened_s:.0f} s ago: {error!r}"
        if found != {path: block_content(block) for path, block in tree.blocks.items()}:
            raise Violation("reads are of their revision", f"{what} no longer has the files {tree.blocks}")
        return None


async def _list_blocks(
    path: str, revision: StoreRevision | None, service: Service
) -> tuple[StoreRevision, dict[str, str]]:
    stat, info = await service.files.stat(path, ReadOptions(revision=revision, timeout_s=_ATTEMPT_S))
    revision = revision or StoreRevision(info.revision)
    entries = [stat]
    if stat.is_directory:
        entries = service.reader.run_query(
            list_entries, path, limit=limits.PAGE_ENTRIES_MAX, recursive=True, revision=revision
        ).entries
    return revision, {one.path: one.metadata[_BLOCK_KEY] for one in entries if not one.is_directory}


async def _read_files(tree: OpenedTree, service: Service) -> dict[str, bytes]:
    _, listed = await _list_blocks(tree.path, tree.revision, service)
    options = ReadOptions(consistency="stale", revision=tree.revision, timeout_s=_ATTEMPT_S)
    contents = {}
    for path in listed:
        file = await service.files.open(path, options)
        contents[path] = b"".join([piece async for piece in file.read(0, file.stat.size)])
    return contents
