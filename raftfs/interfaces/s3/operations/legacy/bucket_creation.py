"""CreateBucket before data format 8 (releases up to 0.4.1)."""

from contextlib import suppress
from typing import Final

from raftfs import errors
from raftfs.client.api.buckets import BucketChanges
from raftfs.client.api.transactions import Transaction
from raftfs.common.buckets import CREATION_MARK
from raftfs.interfaces.s3.call import S3Call
from raftfs.interfaces.s3.operations import legacy_format_5

_NO_EXPENDABLE_HISTORY: Final = (errors.InvalidRequest, errors.UpgradeUnfinished)
"""How a node up to release 0.4.1, and a newer one before data format 8, reject that setting of a new bucket."""


async def create_directory(call: S3Call, settings: BucketChanges, *, wants_lock: bool) -> None:
    # The cluster may have switched since the gateway last saw its format.
    if not wants_lock and await call.store.supports_public_versions():
        with suppress(*_NO_EXPENDABLE_HISTORY):
            await _commit_directory(call, {**settings, "expendable_history": True}, wants_lock=False, is_marked=True)
            return
    try:
        await _commit_directory(call, settings, wants_lock=wants_lock, is_marked=True)
    except errors.Forbidden:  # up to release 0.4.0, a node requires the action "put" for the mark
        await _commit_directory(call, settings, wants_lock=wants_lock, is_marked=False)


async def _commit_directory(call: S3Call, settings: BucketChanges, *, wants_lock: bool, is_marked: bool) -> None:
    changes = Transaction()
    changes.mkdir(call.bucket_path)
    if settings and await call.store.supports_public_versions():  # the same data format has typed settings
        changes.configure_bucket(call.bucket, **settings)
    elif settings:
        changes.set_metadata(call.bucket_path, legacy_format_5.settings_as_metadata(settings))
    if is_marked:
        changes.set_metadata(call.bucket_path, CREATION_MARK)
    if wants_lock:
        changes.set_object_lock_config(call.bucket_path)  # also enables versioning
    await call.store._commit(changes)
