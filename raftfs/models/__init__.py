"""The JSON objects of the HTTP API, as pydantic models. Start reading at ``files.Entry``.

Field names never change, but later releases may add fields. Sizes are in bytes, and times (``_ms``) are in milliseconds
since the Unix epoch. The server and the client use the same classes, so a malformed response is detected as soon as it
is decoded. A program needs only a few of them, so each module is imported on first use, and pydantic builds
each class on first use (``defer_build``).
"""

from raftfs.common.lazy_imports import resolve_before_fork
from raftfs.common.net.tokens import HOLD_PREFIX
lazy from raftfs.models import binding_conditions as binding_conditions
lazy from raftfs.models import bucket_policy as bucket_policy
lazy from raftfs.models import buckets as buckets
lazy from raftfs.models import lifecycle as lifecycle
lazy from raftfs.models import monitoring as monitoring
lazy from raftfs.models import object_lock as object_lock
lazy from raftfs.models import public_access as public_access
lazy from raftfs.models import replication as replication
lazy from raftfs.models import sign_in as sign_in
lazy from raftfs.models import temporary_keys as temporary_keys
lazy from raftfs.models import transactions as transactions
lazy from raftfs.models import undo as undo
lazy from raftfs.models import users as users
lazy from raftfs.models.access import (
    Grant,
    KeyRestriction,
    S3Secret,
    ShareEntry,
    ShareList,
    ShareRequest,
    TokenEntry,
    TokenList,
    TokenRequest,
    Whoami,
)
lazy from raftfs.models.base import REVISION_MAX, Consistency, Problem
lazy from raftfs.models.cluster import (
    CertificateReport,
    Check,
    ClusterStatus,
    Damage,
    DiskReport,
    FormatRange,
    Member,
    MemberList,
    MemberRequest,
    MoveMemberRequest,
    NewLeader,
    NodeReport,
    ReaderReport,
    Role,
    ScrubReport,
    ScrubReports,
    TrafficReport,
    TransferRequest,
)
lazy from raftfs.models.files import (
    Author,
    CopyRequest,
    Entry,
    EntryList,
    EntryType,
    ExportEntry,
    ExportPage,
    MetadataPatch,
    MoveRequest,
    ObjectLock,
    ObjectLockRequest,
    PrunedEntry,
    PublicRequest,
    RetentionMode,
    UploadEntry,
    UploadList,
)
lazy from raftfs.models.history import (
    Bookmark,
    Change,
    ForgetRequest,
    Forgotten,
    PrunedHistory,
    Removal,
    SnapshotEntry,
    SnapshotList,
    SnapshotRequest,
    UndeleteRequest,
    Version,
    VersionList,
    VersionTagsRequest,
    WatchEvent,
)
lazy from raftfs.models.leader import LeaderRef, LeaderStatus, MemberAddress
lazy from raftfs.models.locking import (
    DelegatedLock,
    DelegationEntry,
    DelegationList,
    DelegationRequest,
    DelegationReturn,
    LeaseEntry,
    LeaseList,
    LeaseRenewal,
    LeaseRequest,
    LeaseTurn,
    LockEntry,
    LockList,
    LockRequest,
)
lazy from raftfs.models.placement import (
    MemberPlacement,
    PlacementPlan,
    PlacementReport,
    PlacementRequest,
    WitnessReport,
)
lazy from raftfs.models.quotas import Quota, QuotaList, QuotaRequest
lazy from raftfs.models.settings import CORS_ORIGIN_PATTERN, CorsOrigins, CorsRequest, Settings, SettingsPatch
lazy from raftfs.models.validation import wrong_fields

__all__ = [
    "CORS_ORIGIN_PATTERN",
    "HOLD_PREFIX",
    "REVISION_MAX",
    "Author",
    "Bookmark",
    "CertificateReport",
    "Change",
    "Check",
    "ClusterStatus",
    "Consistency",
    "CopyRequest",
    "CorsOrigins",
    "CorsRequest",
    "Damage",
    "DelegatedLock",
    "DelegationEntry",
    "DelegationList",
    "DelegationRequest",
    "DelegationReturn",
    "DiskReport",
    "Entry",
    "EntryList",
    "EntryType",
    "ExportEntry",
    "ExportPage",
    "ForgetRequest",
    "Forgotten",
    "FormatRange",
    "Grant",
    "KeyRestriction",
    "LeaderRef",
    "LeaderStatus",
    "LeaseEntry",
    "LeaseList",
    "LeaseRenewal",
    "LeaseRequest",
    "LeaseTurn",
    "LockEntry",
    "LockList",
    "LockRequest",
    "Member",
    "MemberAddress",
    "MemberList",
    "MemberPlacement",
    "MemberRequest",
    "MetadataPatch",
    "MoveMemberRequest",
    "MoveRequest",
    "NewLeader",
    "NodeReport",
    "ObjectLock",
    "ObjectLockRequest",
    "PlacementPlan",
    "PlacementReport",
    "PlacementRequest",
    "Problem",
    "PrunedEntry",
    "PrunedHistory",
    "PublicRequest",
    "Quota",
    "QuotaList",
    "QuotaRequest",
    "ReaderReport",
    "Removal",
    "RetentionMode",
    "Role",
    "S3Secret",
    "ScrubReport",
    "ScrubReports",
    "Settings",
    "SettingsPatch",
    "ShareEntry",
    "ShareList",
    "ShareRequest",
    "SnapshotEntry",
    "SnapshotList",
    "SnapshotRequest",
    "TokenEntry",
    "TokenList",
    "TokenRequest",
    "TrafficReport",
    "TransferRequest",
    "UndeleteRequest",
    "UploadEntry",
    "UploadList",
    "Version",
    "VersionList",
    "VersionTagsRequest",
    "WatchEvent",
    "Whoami",
    "WitnessReport",
    "wrong_fields",
]

resolve_before_fork(__name__)
