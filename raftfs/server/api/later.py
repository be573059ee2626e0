"""The routes whose modules need pydantic. ``NodeApp`` imports them when the first of them is called.

A node that only stores files never needs them, and so starts faster.
"""

from __future__ import annotations

from typing import Final

from raftfs.server.api.archive import ArchiveRoute
from raftfs.server.api.following import FollowRoutes
from raftfs.server.api.history import HistoryRoutes
from raftfs.server.api.leases import LeaseRoutes
from raftfs.server.api.links import LinkRoutes
from raftfs.server.api.locks import LockRoutes
from raftfs.server.api.members import MemberRoutes
from raftfs.server.api.openapi import DocumentRoute
from raftfs.server.api.placement import PlacementRoutes
from raftfs.server.api.quotas import QuotaRoutes
from raftfs.server.api.shares import ShareRoutes
from raftfs.server.api.thumbnails import ThumbnailRoute
from raftfs.server.api.tokens import TokenRoutes
from raftfs.server.api.transactions import TransactionRoutes

LATER: Final = (
    TransactionRoutes, HistoryRoutes, QuotaRoutes, TokenRoutes, LeaseRoutes, LockRoutes, MemberRoutes,
    DocumentRoute, ArchiveRoute, ShareRoutes, LinkRoutes, ThumbnailRoute, PlacementRoutes, FollowRoutes,
)  # fmt: skip
