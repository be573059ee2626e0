"""Changes of many files in few transactions, for ``rm``, ``mv`` and ``cp`` in the command and in fsspec.

A batch is only a shortcut. If the cluster rejects it, each of its changes is made by the ordinary call, which has the
usual result or error. Must never happen: a change is repeated although its batch may have been applied.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import batched, groupby

from raftfs import limits
from raftfs.client.api.leases import HeldLease
from raftfs.client.api.transactions import Transaction, TransactionMixin
from raftfs.client.api.transfer import add_batch_to_error, is_batch_rejection
from raftfs.common.revisions import StoreRevision
from raftfs.errors import RaftfsError, Unauthorized

type AddChange = Callable[[Transaction], object]
"""Adds a change to a batch."""


@dataclass(frozen=True, slots=True)
class Change[T]:
    """One change, in both of its forms."""

    path: str
    apply_alone: Callable[[], Awaitable[T]]
    add: AddChange | None  # None if it cannot be part of a batch
    batched_result: T


class DeferredErrors:
    """Collects the errors that concern single files, so that the other changes are still applied."""

    def __init__(self) -> None:
        self.errors: list[RaftfsError] = []

    async def run[T](self, path: str, apply: Callable[[], Awaitable[T]]) -> T | None:
        """Apply the change of ``path``. Return None after such an error."""
        try:
            return await apply()
        except RaftfsError as error:
            if isinstance(error, Unauthorized) or not is_batch_rejection(error):
                raise
            if path not in error.detail:
                error.detail = f"{path}: {error.detail}"
            self.errors.append(error)
            return None

    def guard[T](self, change: Change[T]) -> Change[T | None]:
        return Change(
            change.path, partial(self.run, change.path, change.apply_alone), change.add, change.batched_result
        )

    def raise_first(self) -> None:
        if len(self.errors) > 1:
            self.errors[0].add_note(f"{len(self.errors)} paths have failed; the others were processed")
        if self.errors:
            raise self.errors[0]


def file_removal(path: str) -> AddChange:
    """Return the removal of a file. A directory rejects the batch, so that it is deleted in a step of its own."""
    return partial(Transaction.remove, path=path)


async def apply_in_order[T](
    client: TransactionMixin,
    changes: Iterable[Change[T]],
    lease: HeldLease | None = None,
    complete: Callable[[list[T], StoreRevision], Awaitable[list[T]]] | None = None,
) -> AsyncIterator[T]:
    """Apply the changes, and yield their results. The first error that ``apply_alone`` raises ends the iteration.
    ``complete`` replaces the results of a batch, and gets the revision of its commit."""
    for _, run in groupby(changes, lambda change: change.add is None):
        for batch in batched(run, limits.CLIENT_BUNDLE_FILES_MAX, strict=False):
            revision = await _try_commit(client, [(one.path, one.add) for one in batch if one.add], lease)
            if revision is None:
                for change in batch:
                    yield await change.apply_alone()
                continue
            results = [change.batched_result for change in batch]
            if complete is not None:
                results = await complete(results, revision)
            for result in results:
                yield result


async def try_in_batches(
    client: TransactionMixin, changes: Sequence[tuple[str, AddChange]], lease: HeldLease | None = None
) -> list[int]:
    """Apply changes whose order does not matter, each given with its path. Return the indexes of those that are left to
    the caller."""
    left: list[int] = []
    for batch in batched(range(len(changes)), limits.CLIENT_BUNDLE_FILES_MAX, strict=False):
        if await _try_commit(client, [changes[number] for number in batch], lease) is None:
            left += batch
    return left


async def _try_commit(
    client: TransactionMixin, batch: Sequence[tuple[str, AddChange]], lease: HeldLease | None
) -> StoreRevision | None:
    """Return the revision of the commit, or None if the changes must be made one by one."""
    if len(batch) < 2:
        return None
    transaction = Transaction()
    try:
        for _, add in batch:
            add(transaction)
        committed = await client._commit(transaction, lease=lease)
    except RaftfsError as error:
        if is_batch_rejection(error):
            return None
        add_batch_to_error(error, [path for path, _ in batch])
        raise
    return committed.revision
