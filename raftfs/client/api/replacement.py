"""``replacing``: stages a directory beside its target, and swaps it in with one transaction.

The stage is inside a *workspace*, because libraries delete and recreate the directory that they write to. Its writer
holds a lease with the workspace's path. Another writer that acquires it deletes the workspace. The commit requires the
original one, so the remainder of a deleted stage is never published.
"""

import asyncio
import secrets
from contextlib import suppress
from typing import Final

from raftfs import errors
from raftfs.client.api.leases import Leases
from raftfs.client.api.store import StoreCalls
from raftfs.client.api.transactions import Transaction
from raftfs.client.http.cancellation import clean_up, create_or_undo
from raftfs.common import paths
from raftfs.common.disk.file_attributes import ownership_of
from raftfs.common.paths import StorePath
from raftfs.errors import (
    AlreadyExists,
    Forbidden,
    InvalidRequest,
    LeaseLost,
    NotADirectory,
    PreconditionFailed,
    RaftfsError,
)
from raftfs.models.transactions import Precondition, RenameOperation

_PREFIX: Final = ".raftfs-stage-"
_ID_DIGITS: Final = 16
_LEASE_S: Final = 30.0  # outlasts an election, or a library that blocks the event loop for a while
_RENEWALS_PER_LEASE: Final = 6
_CLEANUP_WAIT_S: Final = 10.0  # during an outage, the next writer has to clean up


class Replacement:
    """One ``replacing`` block. Call ``close`` in any case, also if ``begin`` fails."""

    def __init__(
        self, client: StoreCalls, path: StorePath, keep_as: StorePath | None, copy: bool, timeout: float | None
    ) -> None:
        self._client = client
        self._leases = Leases[StoreCalls](client)
        self._target = paths.normalize(path)
        self._keep_as = None if keep_as is None else paths.normalize(keep_as, argument="keep_as")
        self._copy = copy
        self._timeout = timeout
        self._parent, name = paths.split(self._target)
        self._workspace = paths.join(self._parent, _PREFIX + secrets.token_hex(_ID_DIGITS // 2))
        self.staged = paths.join(self._workspace, name)
        self._ownership: dict[str, str] = {}  # of the target
        self._conditions: list[Precondition] = []  # of the workspace, and of the target
        self._token = 0  # of the lease
        self._renewal: asyncio.Task[None] | None = None
        self._is_committed = False

    async def begin(self) -> None:
        await self._check_paths()
        await self._remove_abandoned_workspaces()
        try:
            await self._acquire_lease()
        except Forbidden as error:
            error.way_out = f"replacing {self._target} stages it in {self._parent}, so it needs to write there"
            raise
        self._renewal = self._client._transport.channel.start_background_task(self._keep_lease())
        await self._create_stage()

    async def _check_paths(self) -> None:
        """The commit would reject these too, but only after all the work."""
        if self._target == paths.ROOT:
            raise InvalidRequest("the root directory cannot be replaced", outcome="not_applied")
        if self._keep_as is None:
            return
        if paths.is_inside(self._keep_as, self._target) or paths.is_inside(self._target, self._keep_as):
            raise InvalidRequest(f"keep_as must be outside of {self._target}, and not above it", outcome="not_applied")
        if await self._client._stat_if_permitted(self._keep_as, timeout=self._timeout) is not None:
            raise AlreadyExists(f"{self._keep_as} already exists: choose another keep_as", outcome="not_applied")

    async def _create_stage(self) -> None:
        present = await self._client._stat_or_none(self._target, timeout=self._timeout)
        if present is not None and present.type == "file":
            raise NotADirectory(f"{self._target} is a file: `write` replaces one atomically", outcome="not_applied")
        if present is not None:
            self._ownership = ownership_of(present.metadata)

        tx = Transaction()
        tx.mkdir(self._workspace, parents=True)
        if self._ownership:  # on a mount, the stage is as private as the target
            tx.set_metadata(self._workspace, self._ownership)
        if self._copy and present is not None:
            tx.copy(self._target, self.staged)
        else:
            tx.mkdir(self.staged)
        # After a cancellation, the deletion in ``close`` can overtake this request.
        creating = self._client._commit(tx, timeout=self._timeout)
        result = await create_or_undo(self._client._transport, creating, lambda _: self._remove(self._workspace))

        *_, workspace, _ = result.results
        self._conditions = [Precondition(path=self._workspace, revision=workspace.revision)]
        if present is None:
            self._conditions.append(Precondition(path=self._target, exists=False))
        else:
            self._conditions.append(Precondition(path=self._target, unchanged_since=result.revision))

    async def commit(self) -> None:
        tx = Transaction()
        tx.conditions = self._conditions
        if ownership := await self._find_missing_ownership():
            tx.set_metadata(self.staged, ownership)
        if self._keep_as is not None:
            tx.copy(self.staged, self._keep_as, parents=True)
        tx._add_operation(RenameOperation, source=self.staged, target=self._target, replace=True, keep_settings=True)
        tx.remove(self._workspace, recursive=True)
        try:
            await self._client._commit(tx, timeout=self._timeout)
        except RaftfsError as error:
            error.detail = self._explain(error)
            raise
        self._is_committed = True

    async def _find_missing_ownership(self) -> dict[str, str]:
        """Return the target's mode, owner and group, as far as the stage has none of its own."""
        if not self._ownership:
            return {}
        stage = await self._client._stat_or_none(self.staged, timeout=self._timeout)
        own = {} if stage is None else stage.metadata
        return {name: value for name, value in self._ownership.items() if name not in own}

    def _explain(self, error: RaftfsError) -> str:
        if not isinstance(error, PreconditionFailed):
            return errors.without_operation_index(error.detail)
        if errors.failed_condition(error) == 0:
            return f"{self._target} was not replaced, because another client has deleted the stage {self.staged}"
        return f"{self._target} was not replaced, because it has changed while the new edition was being written"

    async def close(self) -> None:
        """Deleting the workspace is safe even if the commit is still on its way, which then fails."""
        if self._renewal is not None:
            self._renewal.cancel()
            await asyncio.wait([clean_up(self._client._transport, self._clean_up())], timeout=_CLEANUP_WAIT_S)

    async def _clean_up(self) -> None:
        if self._is_committed:
            await self._leases.release(self._workspace, self._token)
            await self._remove_abandoned_workspaces()  # a job that was restarted at once found the old lease still held
        else:
            await self._remove_and_release(self._workspace, self._token)

    async def _acquire_lease(self) -> None:
        self._token = (await self._leases.acquire(self._workspace, ttl_s=_LEASE_S, timeout=self._timeout)).token

    async def _keep_lease(self) -> None:
        """Unlike ``lease``, take it again after an outage, so that long work is not lost."""
        while True:
            await asyncio.sleep(_LEASE_S / _RENEWALS_PER_LEASE)
            with suppress(RaftfsError):
                try:
                    await self._leases.renew(self._workspace, self._token, ttl_s=_LEASE_S)
                except LeaseLost:
                    await self._acquire_lease()

    async def _remove_abandoned_workspaces(self) -> None:
        pattern = _PREFIX + "[0-9a-f]" * _ID_DIGITS
        with suppress(errors.NotFound, Forbidden):
            async for entry in self._client.list(self._parent, glob=pattern, timeout=self._timeout):
                with suppress(errors.LeaseHeld, LeaseLost, Forbidden, errors.ObjectLocked):
                    lease = await self._leases.acquire(entry.path, ttl_s=_LEASE_S, timeout=self._timeout)
                    await self._remove_and_release(entry.path, lease.token)

    async def _remove_and_release(self, workspace: str, token: int) -> None:
        await self._remove(workspace)
        await self._leases.release(workspace, token, timeout=self._timeout)

    async def _remove(self, workspace: str) -> None:
        await self._client.remove(workspace, recursive=True, missing_ok=True, timeout=self._timeout)
