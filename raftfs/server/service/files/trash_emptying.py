"""Permanently deletes several deleted files, each with a ``Forget`` of its own, so that they can share a log entry.

This is only a shortcut for listing each file's history and forgetting its versions. A file with a long history, or
whose command is rejected, is left to those requests, which have the usual result or error.
"""

import asyncio
from collections.abc import Sequence
from typing import Final, Literal, NamedTuple

from blake3 import blake3
from msgspec.structs import replace

from raftfs.common.disk.cached_reads import when_cached
from raftfs.errors import RaftfsError
from raftfs.models.trash import ListedVersion, select_deleted_revisions
from raftfs.server.service.authorization import require_history_access, require_role
from raftfs.server.service.caller import current_caller
from raftfs.server.service.files.former_bucket_guard import confine_to_present_bucket
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.proposals import Proposer, request_fingerprint
from raftfs.server.service.visible_past import VisiblePast
from raftfs.server.service.workers import ListThread
from raftfs.server.state import Reader
from raftfs.server.state.commands import Forget, Result
from raftfs.server.state.queries.path_history import PathHistory

_VERSIONS_MAX: Final = 50  # of one file, so that a request never occupies the thread for long


class DeletedFile(NamedTuple):
    path: str
    deleted_at: int

    @property
    def identity(self) -> Forget:
        """Stands for the file's command in checks and fingerprints: a retry may find other revisions."""
        return Forget(self.path, [self.deleted_at], if_absent=True)


type Outcome = Result | Literal["skipped", "left"]


class TrashEmptier:
    """Serves one request."""

    def __init__(self, proposer: Proposer, thread: ListThread, write: WriteOptions) -> None:
        self._proposer = proposer
        self._thread = thread
        self._write = write
        self._caller = current_caller()

    async def delete(self, files: Sequence[DeletedFile]) -> list[Outcome]:
        """Return the outcome of each file. Raises Forbidden, before any change, unless all of them are permitted."""
        proposer = self._proposer
        proposer.require_write_can_be_acked(self._write)
        require_history_access()
        for file in files:
            require_role("list-versions", file.path)
            proposer.access.authorize(file.identity)
        await proposer.read_barrier_as_leader(self._write)

        selected = await self._thread.call_repeatable(lambda reader: self._select_revisions(reader, files))
        commands = await self._prepare_commands(files, selected)
        deletions = [self._delete_file(number, file, commands.get(number)) for number, file in enumerate(files)]
        # All are awaited even if one fails, so that no command outlives the request.
        finished = await asyncio.gather(*deletions, return_exceptions=True)
        outcomes = list[Outcome]()
        for outcome, revisions in zip(finished, selected, strict=True):
            if isinstance(outcome, BaseException):
                raise outcome
            outcomes.append("left" if outcome == "skipped" and revisions is None else outcome)
        applied = [outcome for outcome in outcomes if isinstance(outcome, Result)]
        if applied:
            await proposer.await_ack_all_if_requested(self._write, applied[-1])  # it waits for all entries
        return outcomes

    def _select_revisions(self, reader: Reader, files: Sequence[DeletedFile]) -> list[list[int] | None]:
        with reader.transaction():
            shows = VisiblePast(reader, "list-versions", self._caller).entry_filter
            history = reader.run_query(PathHistory, reader.newest_revision(), shows)
            return [_revisions_of(history, file) for file in files]

    async def _prepare_commands(
        self, files: Sequence[DeletedFile], selected: Sequence[list[int] | None]
    ) -> dict[int, Forget]:
        """Return the commands of the files that have revisions, by their positions in the request."""
        numbers = []
        commands = []
        for number, (file, revisions) in enumerate(zip(files, selected, strict=True)):
            if revisions:
                numbers.append(number)
                # ``if_absent``: a file that was restored since its history was read can have one of these revisions.
                # It has no ``gaps``: the rare command that needs them is rejected, and its file is left.
                commands.append(Forget(file.path, revisions, if_absent=True))
        confined = await confine_to_present_bucket(commands, self._write, self._proposer, self._thread)
        return dict(zip(numbers, confined, strict=True))

    async def _delete_file(self, number: int, file: DeletedFile, command: Forget | None) -> Outcome:
        write = self._write
        if write.key is not None:
            write = replace(write, key=blake3(f"{number} {write.key}".encode()).hexdigest(16))
        request_hash = request_fingerprint(file.identity)
        try:
            if command is None:  # possibly because the first attempt of this request has deleted the versions
                earlier = await when_cached(self._proposer.find_earlier_result, write, request_hash)
                return "skipped" if earlier is None else earlier
            return await self._proposer.propose(
                command, timeout_s=write.timeout_s, key=write.key, request_hash=request_hash
            )
        except RaftfsError as error:
            if error.outcome == "unknown":  # the client repeats the request, and gets the stored results
                raise
            return "left"


def _revisions_of(history: PathHistory, file: DeletedFile) -> list[int] | None:
    """Return None if the history is long."""
    page = history.read_page(file.path, _VERSIONS_MAX)
    if page.next is not None:
        return None
    versions = [
        ListedVersion(one.stat.revision, one.until, one.stat.inode, one.stat.is_directory) for one in page.entries
    ]
    return select_deleted_revisions(versions, file.deleted_at)
