"""Combines the ``AsyncClient`` mixins that access only the store, and no local files."""

from raftfs.client.api.compose import ComposeMixin
from raftfs.client.api.files import FileOperationsMixin
from raftfs.client.api.leases import LeaseMixin
from raftfs.client.api.transactions import TransactionMixin
from raftfs.client.api.watching import WatchMixin


class StoreCalls(FileOperationsMixin, ComposeMixin, TransactionMixin, WatchMixin, LeaseMixin):
    """The file methods of ``AsyncClient`` that use no local files."""
