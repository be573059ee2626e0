"""``raftfs watch --exec``: runs a shell command for each change, and retries failed runs."""

import asyncio
import os
import time
from collections.abc import AsyncIterator
from contextlib import suppress

from raftfs import limits
from raftfs.errors import NotADirectory, NotFound
from raftfs_cli import selection
from raftfs_cli.commands.watch.retry_queue import ExecJob, FailedJob, RetryQueue
from raftfs_cli.terminal import output
lazy from raftfs.client import AsyncClient
lazy from raftfs.models import Change, WatchEvent
lazy from raftfs_cli.commands.watch.position import WatchPosition


class SettledFileFinder:
    """Finds the files that a change wrote or moved into place, once they have stayed unchanged for ``settle_s``. A file
    that changes again is left to that later event, so no per-file state is needed."""

    def __init__(self, client: AsyncClient, settle_s: float) -> None:
        self._client, self._settle_s = client, settle_s
        self._settled_revision = 0  # changes up to this revision are at least ``settle_s`` old

    async def jobs_for_settled_files(self, event: WatchEvent, change: Change) -> AsyncIterator[ExecJob]:
        if change.change in ("removed", "metadata") or (change.change, change.type) == ("created", "directory"):
            return
        if event.revision > self._settled_revision:
            self._settled_revision = (await self._client.history.bookmark(event.bookmark)).revision
            await asyncio.sleep(self._settle_s)
        author = _author_id(change)
        with suppress(NotFound, NotADirectory):
            entry = await self._client.stat(change.path)
            if change.type != "file" and entry.type == "directory":
                async for below in self._client.list(change.path, recursive=True):
                    if below.type == "file" and below.size and below.contents_revision <= event.revision:
                        yield ExecJob(event.revision, change.change, below.path, "file", "", author)
            elif entry.size and entry.contents_revision <= (change.revision or event.revision) <= entry.revision:
                yield ExecJob(event.revision, change.change, change.path, "file", change.source or "", author)


class WatchCommandRunner:
    """Runs the ``--exec`` command for one change at a time. Failed runs are queued in ``retries``, or skipped if it is
    None. With ``settled``, the command runs only for files that have stopped changing."""

    def __init__(
        self, command: str, position: WatchPosition, retries: RetryQueue | None, settled: SettledFileFinder | None
    ) -> None:
        self._command, self._position, self._retries, self._settled_finder = command, position, retries, settled
        self._next_retries_s = 0.0

    async def handle(self, event: WatchEvent) -> None:
        """Run the command for each change of an event that has not been handled yet."""
        for number in range(self._position.handled_change_count(event), len(event.changes)):
            change = event.changes[number]
            if self._settled_finder is None:
                details = change.type or "", change.source or "", _author_id(change)
                await self._run_new_job(ExecJob(event.revision, change.change, change.path, *details))
            else:
                async for job in self._settled_finder.jobs_for_settled_files(event, change):
                    await self._run_new_job(job)
                if change.change in ("removed", "renamed"):
                    await self._retry_superseded_jobs_once(
                        ExecJob(event.revision, "removed", change.source or change.path)
                    )
            self._position.mark_handled(event, number + 1)

    async def retry_due_jobs(self) -> None:
        """Retry the jobs whose backoff has elapsed. Retries alternate with new changes, so neither starves."""
        if self._retries is None or time.monotonic() < self._next_retries_s:
            return
        ends_s = time.monotonic() + limits.WATCH_HEARTBEAT_S
        for failure in self._retries.due_jobs():
            await self._retry_failed_job(self._retries, failure)
            if time.monotonic() > ends_s:
                break
        self._next_retries_s = time.monotonic() + limits.WATCH_RETRY_S_MIN

    async def _run_new_job(self, job: ExecJob) -> None:
        await self._retry_superseded_jobs_once(job)
        if code := await _run_shell_command(self._command, job):
            if self._retries is not None:
                self._retries.add(job)
            then = "" if self._retries is None else "; it will be retried"
            output.say(f"the command exited with code {code} for {job}{then}")

    async def _retry_superseded_jobs_once(self, job: ExecJob) -> None:
        """Retry, for the last time, the failed jobs that could undo or repeat the work of ``job`` if run after it."""
        if not self._retries:
            return
        for failure in self._retries.overlapping_jobs(job):
            if failure.job == job:  # the previous process exited before saving its position
                self._retries.remove(failure)
            elif job.supersedes(failure.job):
                if await _run_shell_command(self._command, failure.job):
                    output.say(f"no more retries for {failure.job}, which is superseded by {job}")
                self._retries.remove(failure)

    async def _retry_failed_job(self, retries: RetryQueue, failure: FailedJob) -> None:
        if code := await _run_shell_command(self._command, failure.job):
            delay_s = failure.backoff.delay_s
            output.say(f"the command exited with code {code} for {failure.job}; next retry in {delay_s:g} s")
            retries.postpone_with_backoff(failure)
        else:
            retries.remove(failure)


def _author_id(change: Change) -> str:
    return "" if change.author is None else change.author.id


async def _run_shell_command(command: str, job: ExecJob) -> int:
    """Run the command and return its exit code. On cancellation, send SIGTERM to the command and wait for it."""
    variables = {
        "RAFTFS_PATH": job.path,
        "RAFTFS_CHANGE": job.change,
        "RAFTFS_TYPE": job.type,
        "RAFTFS_FROM": job.source,
        "RAFTFS_REVISION": str(job.revision),
        "RAFTFS_AUTHOR": job.author,
    }
    process = await asyncio.create_subprocess_shell(
        command, env={**os.environ, **selection.child_environment(), **variables}
    )
    try:
        return await process.wait()
    except asyncio.CancelledError:
        with suppress(ProcessLookupError):
            process.terminate()
        await process.wait()
        raise
