"""Transactions: several changes that are applied atomically.

If a transaction is too large for one command, each of its small files becomes a separate chunk, because the state
cannot reference an arbitrary part of a chunk.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import msgspec

from raftfs.server.chunks import hash_chunk
from raftfs.server.service.context import Context
from raftfs.server.service.files.append_compaction import AppendCompactor
from raftfs.server.service.files.chunk_writer import ChunkSender
from raftfs.server.service.files.compose import Composer, Part, Ready
from raftfs.server.service.files.resumed_uploads import ResumedUploads
from raftfs.server.service.files.uploads import NO_UPLOAD
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.proposals import Proposer
from raftfs.server.state import Append, CommitFile, Operation, Result, Transaction


class Transactions:
    def __init__(
        self, context: Context, proposer: Proposer, sender: ChunkSender, compactor: AppendCompactor, composer: Composer,
        resumed: ResumedUploads,
    ) -> None:  # fmt: skip
        self._reader, self._proposer, self._sender = context.reader, proposer, sender
        self._compactor, self._composer, self._resumed = compactor, composer, resumed

    async def run(
        self, command: Transaction, uploads: Mapping[int, str], write: WriteOptions,
        composed: Mapping[int, Sequence[Part]] | None = None,
    ) -> Result:  # fmt: skip
        """Execute a transaction with normalized paths, on the leader. Both mappings are keyed by operation index.
        ``uploads``: the name of the staged upload (``Uploads.stage``) for each CommitFile or Append that has a size but
        no content. ``composed``: the parts, as of before the transaction, for each CommitFile that has neither.

        Raises the error of the first rejected operation, PreconditionFailed for a condition (named in the detail),
        TooLarge, UploadNotFound, and the errors of other writes.
        """
        self._proposer.require_ack(write)
        asked: tuple[object, ...] = (command, sorted(uploads.items()))
        if composed:
            asked = (*asked, sorted(composed.items()))
        mark = hash_chunk(msgspec.msgpack.encode(asked, order="deterministic")) if write.key else b""
        if uploads:
            await self._proposer.make_current(write)
            await self._resumed.verify(uploads.values(), write)
            with self._reader.snapshot():
                operations = [self._with_bytes(one, uploads.get(n)) for n, one in enumerate(command.operations)]
            command = msgspec.structs.replace(command, operations=operations)
            await self._sender.wait_for_copies(one.upload for one in operations if isinstance(one, CommitFile | Append))
        if composed:
            result = await self._compose(command, composed, mark, write)
        else:
            result = await self._proposer.propose(command, timeout_s=write.timeout_s, key=write.key, mark=mark)
        if not result.replayed:
            self._note_appends(command, result)
        await self._proposer.await_ack(write, result)
        return result

    async def _compose(
        self, command: Transaction, composed: Mapping[int, Sequence[Part]], mark: bytes, write: WriteOptions
    ) -> Result:
        files = {n: one for n, one in enumerate(command.operations) if n in composed and isinstance(one, CommitFile)}

        def with_content(ready: list[Ready]) -> Transaction:
            made = dict(zip(files, ready, strict=True))
            operations = [made.get(n, one) for n, one in enumerate(command.operations)]
            return msgspec.structs.replace(command, operations=operations)

        asked = [(one, composed[n]) for n, one in files.items()]
        return await self._composer.propose(asked, with_content, mark, write)

    def _with_bytes(self, operation: Operation, name: str | None) -> Operation:
        """Return the operation with the id of its upload. If the upload no longer exists, the operation is still
        proposed, because the transaction may already have been applied under its idempotency key."""
        if name is None:
            return operation
        found = self._reader.find_upload(name)
        return msgspec.structs.replace(operation, upload=NO_UPLOAD if found is None else found.id)

    def _note_appends(self, command: Transaction, result: Result) -> None:
        for operation, done in zip(command.operations, result.done, strict=True):
            if isinstance(operation, Append):
                self._compactor.note_append(done.inode, done.size, operation.size)
