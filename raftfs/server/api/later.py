"""Routes that need pydantic. ``NodeApp`` imports them on first use, so a node starts faster."""

from __future__ import annotations

from typing import Final

from raftfs.server.api.access.share_links import ShareLinkRoutes
from raftfs.server.api.access.shares import ShareRoutes
from raftfs.server.api.access.tokens import TokenRoutes
from raftfs.server.api.cluster.members import MemberRoutes
from raftfs.server.api.cluster.placement import PlacementRoutes
from raftfs.server.api.cluster.standby import StandbyRoutes
from raftfs.server.api.files.archive import ArchiveRoute
from raftfs.server.api.files.history import HistoryRoutes
from raftfs.server.api.files.leases import LeaseRoutes
from raftfs.server.api.files.locks import LockRoutes
from raftfs.server.api.files.quotas import QuotaRoutes
from raftfs.server.api.files.thumbnails import ThumbnailRoute
from raftfs.server.api.files.transactions import TransactionRoutes
from raftfs.server.api.openapi import OpenApiRoute

LATER: Final = (
    TransactionRoutes, HistoryRoutes, QuotaRoutes, TokenRoutes, LeaseRoutes, LockRoutes, MemberRoutes,
    OpenApiRoute, ArchiveRoute, ShareRoutes, ShareLinkRoutes, ThumbnailRoute, PlacementRoutes, StandbyRoutes,
)  # fmt: skip
