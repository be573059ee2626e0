"""Combines the ``AsyncClient`` mixins that access only the store, and no local files."""

from __future__ import annotations

from raftfs.client.api.compose import ComposeCalls
from raftfs.client.api.files import FileCalls
from raftfs.client.api.history import HistoryCalls
from raftfs.client.api.leases import LeaseCalls
from raftfs.client.api.shares import ShareCalls
from raftfs.client.api.transactions import TransactionCalls
from raftfs.client.api.watching import WatchCalls


class StoreCalls(FileCalls, ComposeCalls, TransactionCalls, WatchCalls, LeaseCalls, HistoryCalls, ShareCalls):
    """The methods of ``AsyncClient`` that use no local files."""
