"""Translates the steps of ``version_plan`` into the operations of a transaction."""

from raftfs.client import Transaction
from raftfs.client.http.body import BytesBody, SeekableBody
from raftfs.common.disk.file_attributes import CTIME
from raftfs.copying.portable.version_plan import (
    Amend,
    Insert,
    RemoveCurrent,
    Step,
    UpdateCurrent,
    WriteCurrent,
    metadata_for_copy,
)
from raftfs.copying.portable.versions import DirectoryRecord, StoredVersion, VersionObjectLock, VersionRecord
from raftfs.models import ObjectLockRequest
from raftfs.models import transactions as shapes
from raftfs.models.validation import build_model


def add_directory(tx: Transaction, record: DirectoryRecord) -> None:
    tx._add_operation(
        shapes.ImportDirectoryOperation,
        path=record.path,
        created_ms=_created_ms(record),
        modified_ms=record.modified_ms,
        metadata=record.metadata,
        public=record.public,
        names_changed_ms=record.names_changed_ms,
    )
    tx._attribute_to(record.author)


def add_step(
    tx: Transaction, path: str, step: Step, record: VersionRecord | None, data: bytes | SeekableBody | None, locks: bool
) -> None:
    """``record`` is None only for a removal without a marker. ``locks``: give a new version its record's lock."""
    if record is None:
        assert isinstance(step, RemoveCurrent)
        tx._add_operation(shapes.ImportRemovalOperation, path=path, if_match=step.removed.revision)
        tx._attribute_to(None)
        return
    match step:
        case RemoveCurrent():
            tx.remove(path, if_match=step.removed.revision)
            tx.set_version_id(record.version_id)
        case Insert() if record.is_marker:
            tx._add_operation(
                shapes.ImportMarkerOperation,
                path=path,
                position=step.position,
                created_ms=record.modified_ms,
                version_id=record.version_id,
            )
        case WriteCurrent() | Insert():
            assert data is not None
            _add_version(tx, path, step, record, data, record.lock if locks else None)
        case UpdateCurrent():
            _add_update(tx, path, step.copy, record)
        case Amend():
            _add_amendment(tx, path, step, record)
    tx._attribute_to(record.author)


def _add_version(
    tx: Transaction,
    path: str,
    step: WriteCurrent | Insert,
    record: VersionRecord,
    data: bytes | SeekableBody,
    lock: VersionObjectLock | None,
) -> None:
    times = {"created_ms": _created_ms(record), "modified_ms": record.modified_ms}
    conditions = dict[str, object]()
    if isinstance(step, Insert):
        times |= {"position": step.position, "ended_ms": step.ended_ms, "removed": step.is_removed}
    elif step.replaced is None:
        conditions["if_absent"] = True
    else:
        conditions["if_match"] = step.replaced.revision
    tx._add_write(
        data if isinstance(data, SeekableBody) else BytesBody(data),
        path=path,
        content_type=record.content_type,
        metadata=record.stored_metadata,
        parents=True,
        object_lock=_lock_request(lock),
        public=record.public or None,
        version_id=record.version_id,
        imported=times,
        **conditions,
    )


def _add_update(tx: Transaction, path: str, copy: StoredVersion, record: VersionRecord) -> None:
    present = copy.record
    wanted = metadata_for_copy(record, present)
    removed = dict.fromkeys(present.metadata.keys() - wanted.keys())
    # A change without the ctime would drop it as outdated.
    changed = {key: value for key, value in wanted.items() if present.metadata.get(key) != value or key == CTIME}
    tx.require(path, revision=copy.revision)
    if removed:  # separately, because the old and the new keys together may exceed the limit of one operation
        tx.set_metadata(path, removed)
    tx.set_metadata(path, changed, content_type=_content_type(record, present))
    if record.public != present.public:
        tx.set_public(path, record.public)


def _add_amendment(tx: Transaction, path: str, step: Amend, record: VersionRecord) -> None:
    attributes = None
    if step.metadata is not None:
        content_type = _content_type(record, step.copy.record)
        attributes = shapes.VersionAttributes(content_type=content_type, metadata=step.metadata, public=record.public)
    tx._add_operation(
        shapes.AmendVersionOperation,
        path=path,
        revision=step.copy.revision,
        position=step.position,
        ended_ms=step.ended_ms,
        attributes=attributes,
        object_lock=_lock_request(step.lock),
    )


def _content_type(record: VersionRecord, copy: VersionRecord) -> str | None:
    return copy.content_type if copy.lock is not None else record.content_type or copy.content_type


def _created_ms(record: VersionRecord | DirectoryRecord) -> int:
    return record.modified_ms if record.created_ms is None else record.created_ms


def _lock_request(lock: VersionObjectLock | None) -> ObjectLockRequest | None:
    if lock is None:
        return None
    return build_model(
        ObjectLockRequest, mode=lock.mode, retain_until_ms=lock.retain_until_ms, legal_hold=lock.legal_hold
    )
