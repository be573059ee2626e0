"""Transactions: several changes that are applied atomically.

If a transaction is too large for one command, each of its small files becomes a separate chunk, because the state
cannot reference an arbitrary part of a chunk.
"""

from collections.abc import Mapping, Sequence
from functools import partial

import msgspec

from raftfs.server.chunks import hash_chunk
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.directory_settings import require_no_settings_removed
from raftfs.server.service.files.append_compaction import AppendCompactor
from raftfs.server.service.files.compose import CompleteCommand, ComposePart, FileComposer
from raftfs.server.service.files.uploading.chunk_writer import ChunkSender
from raftfs.server.service.files.uploading.resumed_uploads import ResumedUploadVerifier
from raftfs.server.service.files.uploading.uploads import NO_UPLOAD
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.proposals import Proposer
from raftfs.server.state.chunks.uploads import find_upload
from raftfs.server.state.commands import Append, CommitFile, Operation, Result, Transaction, omit_unused_fields


class TransactionRunner:
    def __init__(
        self,
        context: ServiceContext,
        proposer: Proposer,
        sender: ChunkSender,
        compactor: AppendCompactor,
        composer: FileComposer,
        verifier: ResumedUploadVerifier,
    ) -> None:
        self._reader, self._proposer, self._sender = context.reader, proposer, sender
        self._compactor, self._composer, self._verifier = compactor, composer, verifier

    async def run(
        self,
        command: Transaction,
        uploads: Mapping[int, str],
        write: WriteOptions,
        composed: Mapping[int, Sequence[ComposePart]] | None = None,
        request_hash: bytes | None = None,
    ) -> Result:
        """Execute a transaction with normalized paths, on the leader. Both mappings are keyed by operation index.

        ``uploads``: the name of the staged upload for each CommitFile or Append that has a size but no content.
        ``composed``: the parts, as of before the transaction, for each CommitFile with neither.
        ``request_hash``: identifies the request under its idempotency key, if a retry may have another command.

        Raises the error of the first rejected operation, PreconditionFailed for a condition (named in the detail),
        TooLarge, UploadNotFound, and the errors of other writes.
        """
        self._proposer.require_write_can_be_acked(write)
        if not write.key:
            request_hash = b""
        elif request_hash is None:
            request: tuple[object, ...] = (omit_unused_fields(command), sorted(uploads.items()))
            if composed:
                request = (*request, sorted(composed.items()))
            request_hash = hash_chunk(msgspec.msgpack.encode(request, order="deterministic"))
        if uploads:
            await self._proposer.read_barrier_as_leader(write)
            await self._verifier.verify(uploads.values(), write)
            with self._reader.transaction():
                operations = [self._with_upload_id(one, uploads.get(n)) for n, one in enumerate(command.operations)]
            command = msgspec.structs.replace(command, operations=operations)
            await self._sender.wait_for_replicas(
                one.upload for one in operations if isinstance(one, CommitFile | Append)
            )
        if composed:
            result = await self._compose_and_propose(command, composed, request_hash, write)
        else:
            check = None
            if write.spares_settings:
                check = partial(require_no_settings_removed, self._reader, command)
            result = await self._proposer.propose(
                command, timeout_s=write.timeout_s, key=write.key, request_hash=request_hash, check=check
            )
        if not result.replayed:
            self._notify_compactor_of_appends(command, result)
        await self._proposer.await_ack_all_if_requested(write, result)
        return result

    async def _compose_and_propose(
        self,
        command: Transaction,
        composed: Mapping[int, Sequence[ComposePart]],
        request_hash: bytes,
        write: WriteOptions,
    ) -> Result:
        files = {n: one for n, one in enumerate(command.operations) if n in composed and isinstance(one, CommitFile)}

        def with_content(ready: list[CompleteCommand]) -> Transaction:
            completed = dict(zip(files, ready, strict=True))
            operations = [completed.get(n, one) for n, one in enumerate(command.operations)]
            return msgspec.structs.replace(command, operations=operations)

        compositions = [(one, composed[n]) for n, one in files.items()]
        return await self._composer.propose(compositions, with_content, request_hash, write)

    def _with_upload_id(self, operation: Operation, name: str | None) -> Operation:
        """Return the operation with the id of its upload. If the upload no longer exists, the operation is still
        proposed, because the transaction may already have been applied under its idempotency key."""
        if name is None:
            return operation
        found = self._reader.run_query(find_upload, name)
        return msgspec.structs.replace(operation, upload=NO_UPLOAD if found is None else found.id)

    def _notify_compactor_of_appends(self, command: Transaction, result: Result) -> None:
        for operation, done in zip(command.operations, result.operations, strict=True):
            if isinstance(operation, Append):
                self._compactor.on_append(done.inode, done.size, operation.size)
