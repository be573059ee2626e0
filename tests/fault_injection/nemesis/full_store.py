"""The ``fill-store`` fault: files fill every disk, and an operator frees space as the manual describes.

The disks keep their size until reads, deletions and writes work again, so the space can only come from the deletions.
"""

import asyncio
import random
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from raftfs.client import AsyncClient
from raftfs.common.thread_pool import to_thread
from raftfs.errors import NotFound, RaftfsError, StorageFull
from raftfs.limits import CLOCK_PROVED_S, CLOCK_WRONG_MS
from raftfs.server.state.storage.pack_writer import PACK_BYTES_MAX
from tests.fault_injection.nemesis.servers import FRONTENDS, ServerProcesses

_FREE_BYTES: Final = 128 * 1024 * 1024
_WRITTEN_BYTES_MIN: Final = PACK_BYTES_MAX // 3  # with free space, the newest pack is repacked from a quarter on
_FILE_BYTES: Final = 32_000  # stored in packs, whose space is the hardest to reclaim
_BATCH_FILES: Final = 16
_DELETE_BATCH_FILES: Final = 200
_KEEP_EVERY_NTH: Final = 4
_REQUEST_S_MAX: Final = 6.0
_STEP_S_MAX: Final = 120.0  # other faults may interrupt each step
_RETRY_DELAY_S: Final = 0.3


class _StepFailed(Exception):
    """A step of the ``fill-store`` fault did not succeed in time, or a file had the wrong content."""


class _PruningPaused(Exception):
    """A clock fault has moved the cluster's time, so by design no history is deleted for some minutes."""


class FullStoreFault:
    def __init__(self, servers: ServerProcesses) -> None:
        self._servers = servers
        self.complaints: list[str] = []
        self._pruning_paused_until_s = 0.0

    def note_cluster_time_step(self, step_s: float) -> None:
        """The nodes then distrust their time for a while. After a step backwards, their status does not show that."""
        if abs(step_s) * 1000 > CLOCK_WRONG_MS:
            until_s = time.monotonic() + min(abs(step_s), CLOCK_PROVED_S)
            self._pruning_paused_until_s = max(self._pruning_paused_until_s, until_s)

    async def run(self, rng: random.Random) -> str:
        directory = f"/ballast-{rng.getrandbits(32):08x}"
        nodes = list(self._servers.nodes)
        urls = [self._servers.urls[name] for name in FRONTENDS]
        async with AsyncClient(urls, deadline_s=_REQUEST_S_MAX, **self._servers.client_options) as fs:
            try:
                for node in nodes:
                    await to_thread(self._servers.limit_free_space, node, _FREE_BYTES)
                names = await _write_until_cluster_is_full(fs, directory)
                await self._delete_and_verify_recovery(fs, names, nodes)
            except _StepFailed as stuck:
                self.complaints.append(f"the disks were full, and {stuck}")
                return "the cluster did not recover"
            except _PruningPaused:
                return "files filled the disks, but a clock step paused the pruning of history"
            finally:
                for node in nodes:
                    await asyncio.shield(to_thread(self._servers.limit_free_space, node, None))
        return f"{len(names)} files filled the disks, and three quarters were deleted"

    async def _delete_and_verify_recovery(self, fs: AsyncClient, names: list[str], nodes: list[str]) -> None:
        retained = names[::_KEEP_EVERY_NTH]
        deleted = sorted(set(names) - set(retained))
        # A node that lags does not have the files yet, so the goal derives from the fullest one.
        goal = max(map(self._servers.pack_file_usage_bytes, nodes)) - len(deleted) * _FILE_BYTES // 2
        await _retry("a file could not be read", lambda: _verify_file(fs, retained[0]))
        for start in range(0, len(deleted), _DELETE_BATCH_FILES):
            batch = deleted[start : start + _DELETE_BATCH_FILES]
            await _retry("files could not be deleted", partial(_delete_files, fs, batch))
        await _retry("history could not be shortened", lambda: fs.admin.cluster.set_settings({"history_age_s": 0}))
        try:
            for node in nodes:
                await _retry(f"{node} did not reclaim the space", partial(self._check_packs_shrank, fs, node, goal))
        finally:
            await _retry(
                "the setting could not be restored", lambda: fs.admin.cluster.set_settings({"history_age_s": None})
            )
        await _retry("writes did not resume", lambda: _write_files(fs, deleted[:_BATCH_FILES]))
        await _retry("deletions did not resume", lambda: _delete_files(fs, deleted[:_BATCH_FILES]))
        for name in retained:
            await _retry(f"{name} could not be read afterwards", partial(_verify_file, fs, name))

    async def _check_packs_shrank(self, fs: AsyncClient, node: str, goal: int) -> None:
        """Raise if the node's packs still occupy more than ``goal`` bytes. Free space would prove nothing: dropping the
        history of other clients' large files also frees space, even if deleting the small files frees none."""
        if (found := self._servers.pack_file_usage_bytes(node)) > goal:
            if time.monotonic() < self._pruning_paused_until_s or (await fs.admin.cluster.status()).time_ahead_ms:
                raise _PruningPaused
            raise RaftfsError(f"its packs occupy {found} bytes, more than {goal}")


async def _write_until_cluster_is_full(fs: AsyncClient, directory: str) -> list[str]:
    """Write files until the cluster reports that it is full. Return their paths."""
    names: list[str] = []

    async def write_batch() -> bool:
        batch = [f"{directory}/{len(names) + number:05d}" for number in range(_BATCH_FILES)]
        try:
            await _write_files(fs, batch)
        except StorageFull:
            # Another fault may have filled the disks for some seconds.
            if len(names) * _FILE_BYTES < _WRITTEN_BYTES_MIN:
                raise
            return False
        names.extend(batch)
        return True

    while await _retry("a write neither succeeded nor was rejected for lack of space", write_batch):
        pass
    return names


def _expected_file_content(name: str) -> bytes:
    return random.Random(name).randbytes(_FILE_BYTES)


async def _write_files(fs: AsyncClient, names: list[str]) -> None:
    async with fs.transaction() as transaction:
        for name in names:
            transaction.write(name, _expected_file_content(name), parents=True)


async def _delete_files(fs: AsyncClient, names: list[str]) -> None:
    try:
        async with fs.transaction() as transaction:
            for name in names:
                transaction.remove(name)
    except NotFound:
        pass  # an earlier attempt with an unknown outcome was applied


async def _verify_file(fs: AsyncClient, name: str) -> None:
    if await fs.read(name) != _expected_file_content(name):
        raise _StepFailed(f"{name} has wrong bytes")


async def _retry(failure: str, step: Callable[[], Awaitable[object]]) -> object:
    """Retry a step until it succeeds, and return its result. On timeout, raise ``_StepFailed`` with ``failure``."""
    end = time.monotonic() + _STEP_S_MAX
    while True:
        try:
            return await step()
        except RaftfsError as error:
            if time.monotonic() > end:
                raise _StepFailed(f"{failure} within {_STEP_S_MAX:g} s: {error}") from error
        await asyncio.sleep(_RETRY_DELAY_S)
