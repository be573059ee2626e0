"""Combines the ``AsyncClient`` mixins that access only the store, and no local files."""

from __future__ import annotations

from raftfs.client.api.buckets import BucketMixin
from raftfs.client.api.compose import ComposeMixin
from raftfs.client.api.files import FileOperationsMixin
from raftfs.client.api.history import HistoryMixin
from raftfs.client.api.leases import LeaseMixin
from raftfs.client.api.lifecycle import LifecycleMixin
from raftfs.client.api.object_lock import ObjectLockMixin
from raftfs.client.api.shares import ShareLinkMixin
from raftfs.client.api.sign_in import SignInMixin
from raftfs.client.api.temporary_keys import TemporaryKeyMixin
from raftfs.client.api.transactions import TransactionMixin
from raftfs.client.api.undo import UndoMixin
from raftfs.client.api.users import UserMixin
from raftfs.client.api.watching import WatchMixin


class StoreCalls(
    HistoryMixin,
    FileOperationsMixin,
    ComposeMixin,
    TransactionMixin,
    WatchMixin,
    LeaseMixin,
    UndoMixin,
    BucketMixin,
    LifecycleMixin,
    ObjectLockMixin,
    ShareLinkMixin,
    SignInMixin,
    TemporaryKeyMixin,
    UserMixin,
):
    """The methods of ``AsyncClient`` that use no local files."""
