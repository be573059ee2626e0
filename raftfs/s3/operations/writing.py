"""Object creation. Data is first stored as an upload that no client sees; one change then turns it into a file."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

from raftfs import errors, paths
from raftfs.client.api.transactions import Transaction
from raftfs.client.gateway_client import DoorClient
from raftfs.client.http.responses import absence_required
from raftfs.errors import RaftfsError
from raftfs.limits import BUFFERED_BODY_BYTES_MAX
from raftfs.models.transactions import (
    ComposeOperation,
    MetadataOperation,
    MkdirOperation,
    Operation,
    Precondition,
    RemoveOperation,
    TransactionRequest,
    TransactionResult,
    WriteOperation,
)
from raftfs.net.tokens import make_upload_name
from raftfs.s3.body import Content
from raftfs.s3.call import Call, translated
from raftfs.s3.conditions import WriteCondition, condition_of_write, write_conditionally
from raftfs.s3.protocol import attributes
from raftfs.s3.protocol.attributes import Sums
from raftfs.s3.protocol.errors import S3Error


class Written(NamedTuple):
    revision: int
    sums: Sums


async def put(
    call: Call, content: Content, content_type: str, metadata: Mapping[str, str], condition: WriteCondition
) -> Written:
    """Store the request body as an object, buffering it if it is small."""
    if content.size is None or content.size > BUFFERED_BODY_BYTES_MAX:
        return await put_stream(
            call, content.pieces(), content.size,
            lambda: (attributes.sums_of(content.md5, content.checksum), content.length), content_type, metadata,
            condition,
        )  # fmt: skip
    data = await content.read()
    sums = attributes.sums_of(content.md5, content.checksum)
    metadata = {**metadata, **attributes.with_sums(sums, len(data))}

    async def write(condition: WriteCondition) -> int:
        with translated(call.key):
            try:
                # The parent directory usually exists. Creating it here could also create a missing bucket.
                entry = await call.store.write(
                    call.path, data, content_type=content_type, metadata=metadata, if_absent=condition.if_absent,
                    if_match=condition.if_match,
                )  # fmt: skip
                return entry.revision
            except errors.NotFound:
                if paths.split(call.path)[0] == call.bucket_path:
                    raise await call.missing() from None
        changes = Transaction()
        changes.write(
            call.path, data, content_type=content_type, metadata=metadata, if_absent=condition.if_absent,
            if_match=condition.if_match, parents=True,
        )  # fmt: skip
        return (await _commit(call, changes)).results[-1].revision

    return Written(await write_conditionally(condition, lambda: condition_of_write(call), write), sums)


async def put_stream(
    call: Call, pieces: AsyncIterator[bytes], size: int | None, known: Callable[[], tuple[Sums, int]],
    content_type: str, metadata: Mapping[str, str], condition: WriteCondition,
) -> Written:  # fmt: skip
    """Store an object from a single-use stream. After its end, ``get_totals()`` returns its checksums and size."""
    name = make_upload_name()
    try:
        with translated(call.key):
            await call.store.hold(name, call.path, pieces, size)
        sums, size = known()
        content = {"upload": name, "size": size} if size else {"data": b""}
        metadata = {**metadata, **attributes.with_sums(sums, size)}

        async def write(condition: WriteCondition) -> int:
            made = WriteOperation(
                path=call.path, content_type=content_type, metadata=metadata, if_absent=condition.if_absent,
                if_match=condition.if_match, parents=True, **content,
            )  # fmt: skip
            return (await change(call, [made])).results[-1].revision

        return Written(await write_conditionally(condition, lambda: condition_of_write(call), write), sums)
    except S3Error as error:
        if error.status < 500:
            await call.store.drop(name)
        raise


async def compose(call: Call, whole: ComposeOperation, condition: WriteCondition) -> int:
    """Create an object from parts of other files and uploads, and return its revision."""

    async def write(condition: WriteCondition) -> int:
        made = whole.model_copy(update=condition._asdict())
        return (await change(call, [made])).results[-1].revision

    return await write_conditionally(condition, lambda: condition_of_write(call), write)


def no_content(call: Call) -> S3Error:
    return S3Error(
        "InvalidRequest", "A key that ends with / is stored as a directory and cannot have content", Key=call.key
    )


async def make_folder(call: Call, content_type: str, metadata: Mapping[str, str], condition: WriteCondition) -> int:
    """Create the directory for a key that ends with a slash, and return its revision. The directory gets metadata so
    that ``remove_empty_directories`` leaves it alone."""
    kept = {**metadata, attributes.FOLDER: "true", attributes.TYPE: content_type}
    try:
        old: dict[str, str | None] = dict.fromkeys((await call.store.stat(call.path)).metadata)
    except (errors.NotFound, errors.NotADirectory):
        old = {}
    operations: list[Operation] = [
        MkdirOperation(path=call.path, parents=True, exist_ok=not condition.if_absent),
        MetadataOperation(path=call.path, metadata={**old, **kept}, if_match=condition.if_match),
    ]
    return (await change(call, operations)).results[-1].revision


async def change(
    call: Call, operations: Sequence[Operation], conditions: Iterable[Precondition] = ()
) -> TransactionResult:
    """Apply the operations in one transaction, provided that the bucket exists."""
    return await _commit(
        call, Transaction(TransactionRequest(operations=list(operations), conditions=list(conditions)))
    )


async def _commit(call: Call, changes: Transaction) -> TransactionResult:
    others = list(changes.conditions)
    changes.conditions = [Precondition(path=call.bucket_path, type="directory"), *others]
    is_new = any(getattr(one, "if_absent", False) for one in changes.operations)
    with translated(call.key), absence_required(is_new):
        try:
            return await call.store.commit(changes)
        except errors.Forbidden:  # a client with access to only a part of the bucket cannot check the bucket itself
            changes.conditions = others
            return await call.store.commit(changes)
        except errors.PreconditionFailed as error:
            if error.detail.startswith("if[0]"):
                raise await call.missing() from None
            raise


async def remove_empty_directories(store: DoorClient, bucket: str, folders: Iterable[str]) -> None:
    """Remove these directories and their ancestors if they are empty and have no metadata, because S3 clients would see
    each as a key. Directories that cannot be removed now are skipped."""
    waiting = sorted(set(folders), key=len, reverse=True)
    while waiting:
        path = waiting.pop(0)
        if path == bucket or not paths.is_inside(path, bucket):
            continue
        try:
            found = (await store.keys_page(path, limit=1)).entries
            if len(found) != 1 or found[0].path != path or found[0].metadata:
                continue
            remove = RemoveOperation(path=path, type="directory", if_match=found[0].revision)
            await store.commit(Transaction(TransactionRequest(operations=[remove])))
        except RaftfsError:
            continue
        above = paths.split(path)[0]
        if above not in waiting:
            waiting.append(above)
