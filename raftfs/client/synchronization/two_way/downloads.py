"""Downloads files into a staging directory, and installs the finished ones while the others are still arriving."""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from raftfs.client.api import transfer
from raftfs.client.api.omissions import FILE_READ_ERRORS, Omissions
from raftfs.client.api.transfers.links import fetch_link_target
from raftfs.client.local.stored_links import is_stored_link
from raftfs.client.progress import ProgressCallback, Tally
from raftfs.client.synchronization.local_sync import entry_mtime_ns
from raftfs.client.synchronization.two_way.context import RunContext
from raftfs.client.synchronization.two_way.local_changes import LocalChangeApplier
from raftfs.client.threads import run_in_thread
from raftfs.errors import Forbidden, InvalidRequest, NotFound, RaftfsError

_LAST_CHECK_S_MAX: Final = 3.0  # how long an interrupted run waits for the store in order to keep its last downloads


async def download_files(context: RunContext, applier: LocalChangeApplier, names: set[str]) -> None:
    links = {name for name in names if is_stored_link(context.plan.remote_files[name])}
    try:
        if staged := await run_in_thread(applier.prepare_staging, names - links):
            await _Downloads(context, applier, staged).run()
        await transfer.for_each(sorted(links), lambda name: _download_link(context, applier, name), context.concurrency)
    except NotFound, InvalidRequest:
        await context.check_history()  # a rollback is the likely cause
        raise


async def _download_link(context: RunContext, applier: LocalChangeApplier, name: str) -> None:
    plan = context.plan
    entry = plan.remote_files[name]
    try:
        target = await fetch_link_target(context.client, entry.path, entry.size, at=plan.record.revision)
    except (Forbidden, *FILE_READ_ERRORS) as error:
        plan.here.missed[name] = error
    else:
        await context.check_history()
        await run_in_thread(applier.install_link, name, target)


class _Downloads:
    """``staged``: the path to which each file is downloaded, by its name."""

    def __init__(self, context: RunContext, applier: LocalChangeApplier, staged: Mapping[str, Path]) -> None:
        self._context = context
        self._applier = applier
        self._staged = staged
        self._entries = [context.plan.remote_files[name] for name in staged]
        self._name_of = {entry.path: name for name, entry in zip(staged, self._entries, strict=True)}
        self._finished: list[str] = []  # flushed to disk, but not installed
        self._has_news = asyncio.Event()
        self._is_fetching = True
        self._sizes = {entry.path: entry.size for entry in self._entries}
        self._tally = _InstalledFiles(context.report, self._sizes, self._on_finished)

    async def run(self) -> None:
        try:
            await transfer.for_each((self._fetch, self._keep_installing), lambda step: step(), 2)
        except Exception, asyncio.CancelledError:
            with suppress(RaftfsError):
                await self._install_finished(_LAST_CHECK_S_MAX)
            raise

    async def _fetch(self) -> None:
        context = self._context
        await context.client._fetch_files(
            self._sizes,
            lambda path: self._staged[self._name_of[path]],
            self._tally,
            context.concurrency,
            revision=context.plan.record.revision,
            changed_ns={entry.path: entry_mtime_ns(entry) for entry in self._entries},
            omissions=_FailedFiles(self._on_failed),
        )
        self._is_fetching = False
        self._has_news.set()

    def _on_finished(self, path: str) -> None:
        self._finished.append(self._name_of[path])
        self._has_news.set()

    def _on_failed(self, path: str, error: Exception) -> None:
        self._context.plan.here.missed[self._name_of[path]] = error

    async def _keep_installing(self) -> None:
        while self._is_fetching or self._finished:
            await self._has_news.wait()
            self._has_news.clear()
            for name in await self._install_finished():
                self._tally.add_installed(self._context.plan.remote_files[name].path)

    async def _install_finished(self, timeout: float | None = None) -> list[str]:
        batch = {name: self._staged[name] for name in self._finished}
        if batch:
            await self._context.check_history(timeout)  # otherwise the data could be from another history
            del self._finished[: len(batch)]
            await run_in_thread(self._applier.install_downloads, batch)
        return list(batch)


class _InstalledFiles(Tally):
    """Counts a file as done only once it is installed, so that no interruption takes back reported progress."""

    def __init__(
        self, report: ProgressCallback | None, sizes: Mapping[str, int], on_finished: Callable[[str], None]
    ) -> None:
        super().__init__(report, sum(sizes.values()), len(sizes))
        self._on_finished = on_finished

    def add(self, path: str, step_bytes: int, step_files: int) -> None:
        if step_files:
            self._on_finished(path)
        super().add(path, step_bytes, 0)

    def add_installed(self, path: str) -> None:
        super().add(path, 0, 1)


class _FailedFiles(Omissions):
    """Also continues on a full disk, because smaller files may fit, and uploads need no space."""

    def __init__(self, on_failed: Callable[[str, Exception], None]) -> None:
        super().__init__(on_failed)
        self._on_failed = on_failed

    def add_local(self, path: str, error: OSError | InvalidRequest) -> None:
        if not isinstance(error, Forbidden) and not transfer.is_local_file_error(error):
            raise error
        self._on_failed(path, error)
