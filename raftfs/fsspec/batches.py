"""Transfers the small files of fsspec's ``cat``, ``get`` and ``put`` in the client's batches.

These are only shortcuts. fsspec's own methods transfer the files that are left, and report their errors.
"""

import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from fsspec.callbacks import Callback

from raftfs import limits
from raftfs.client import AsyncClient, Progress
from raftfs.client.api import batched_reads, transfer
from raftfs.client.http.encoding import read_query_params
from raftfs.client.progress import Tally
from raftfs.client.threads import run_in_thread, to_thread
from raftfs.errors import InvalidRequest

_CONCURRENCY: Final = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT


class CallbackForRest(Callback):
    """Passes on the progress of the files that the batches have left, without making their number the total."""

    def __init__(self, whole: Callback) -> None:
        super().__init__()
        self._whole = whole

    def relative_update(self, inc: int = 1) -> None:
        self._whole.relative_update(inc)

    def branch_coro(self, fn: Callable[..., Any]) -> Any:
        return self._whole.branch_coro(fn)


async def read(client: AsyncClient, sizes: Mapping[str, int], options: Mapping[str, Any]) -> dict[str, bytes]:
    """Return the contents of the files that were read."""
    contents = {}

    async def read_batch(batch: list[str]) -> None:
        for path, entry in (await batched_reads.read_small_files(client, batch, _to_query(options))).items():
            contents[path] = entry.data or b""

    await transfer.for_each(batched_reads.plan_reads(sizes), read_batch, limits.CLIENT_BATCHES_AT_ONCE)
    return contents


async def download(
    client: AsyncClient,
    sizes: Mapping[str, int],
    targets: Mapping[str, str],
    prepare_directory: Callable[[Path], None],
    options: Mapping[str, Any],
    callback: Callback,
) -> set[str]:
    """Return the paths that were downloaded. ``targets`` has their local paths."""
    places = {path: Path(os.path.abspath(targets[path])) for path in sizes}
    parents = {path: local.parent for path, local in places.items()}
    ready = set()

    def prepare_all() -> None:
        for directory in sorted(set(parents.values())):
            with suppress(OSError, InvalidRequest):
                prepare_directory(directory)
                ready.add(directory)

    await run_in_thread(prepare_all)
    wanted = {path: size for path, size in sizes.items() if parents[path] in ready}
    tally = _tally_for(callback, lambda path: (path, targets[path]))
    return set(await client._fetch_small_files(wanted, places.__getitem__, tally, _CONCURRENCY, _to_query(options)))


async def upload(client: AsyncClient, sources: Mapping[str, str], callback: Callback) -> set[str]:
    """Return the paths that were written. ``sources`` has the local path for each path in the store."""
    sent = set()

    async def record(path: str, _: object) -> None:
        sent.add(path)

    files = await to_thread(transfer.find_regular_files, sources)
    await client._send_small_files(
        files, _tally_for(callback, lambda path: (sources[path], path)), _CONCURRENCY, record
    )
    return sent


def _tally_for(callback: Callback, find_pair: Callable[[str], tuple[str, str]]) -> Tally:
    """Return a tally that reports each whole file as fsspec does. ``find_pair`` returns its source and target."""
    done_bytes = 0

    def report(now: Progress) -> None:
        nonlocal done_bytes
        size = now.done_bytes - done_bytes
        done_bytes = now.done_bytes
        with callback.branched(*find_pair(now.path)) as for_file:
            for_file.set_size(size)
            for_file.absolute_update(size)
        callback.relative_update(1)

    return Tally(report, None, 0)


def _to_query(options: Mapping[str, Any]) -> dict[str, str]:
    revision = options.get("revision", options.get("at"))
    return read_query_params(options.get("consistency", "linearizable"), options.get("max_staleness"), revision)
