"""The JSON objects of the HTTP API, as pydantic models. Start reading at ``files.Entry``.

Field names never change, but later releases may add fields. Sizes are in bytes, and times (``_ms``) are in milliseconds
since the Unix epoch. The server and the client use the same classes, so a malformed response is detected as soon as it
is decoded. A program needs only a few of them, so each module is imported on first use (``common.lazy_imports``), and
pydantic builds each class on first use (``defer_build``).
"""

from typing import TYPE_CHECKING

from raftfs.common.lazy_imports import LazyPackage
from raftfs.common.net.tokens import HOLD_PREFIX as HOLD_PREFIX

if TYPE_CHECKING:
    from raftfs.models import binding_conditions as binding_conditions
    from raftfs.models import bucket_policy as bucket_policy
    from raftfs.models import buckets as buckets
    from raftfs.models import lifecycle as lifecycle
    from raftfs.models import monitoring as monitoring
    from raftfs.models import object_lock as object_lock
    from raftfs.models import public_access as public_access
    from raftfs.models import replication as replication
    from raftfs.models import sign_in as sign_in
    from raftfs.models import temporary_keys as temporary_keys
    from raftfs.models import transactions as transactions
    from raftfs.models import undo as undo
    from raftfs.models import users as users
    from raftfs.models.access import Grant as Grant
    from raftfs.models.access import KeyRestriction as KeyRestriction
    from raftfs.models.access import S3Secret as S3Secret
    from raftfs.models.access import ShareEntry as ShareEntry
    from raftfs.models.access import ShareList as ShareList
    from raftfs.models.access import ShareRequest as ShareRequest
    from raftfs.models.access import TokenEntry as TokenEntry
    from raftfs.models.access import TokenList as TokenList
    from raftfs.models.access import TokenRequest as TokenRequest
    from raftfs.models.access import Whoami as Whoami
    from raftfs.models.base import REVISION_MAX as REVISION_MAX
    from raftfs.models.base import Consistency as Consistency
    from raftfs.models.base import Problem as Problem
    from raftfs.models.cluster import CertificateReport as CertificateReport
    from raftfs.models.cluster import Check as Check
    from raftfs.models.cluster import ClusterStatus as ClusterStatus
    from raftfs.models.cluster import Damage as Damage
    from raftfs.models.cluster import DiskReport as DiskReport
    from raftfs.models.cluster import FormatRange as FormatRange
    from raftfs.models.cluster import Member as Member
    from raftfs.models.cluster import MemberList as MemberList
    from raftfs.models.cluster import MemberRequest as MemberRequest
    from raftfs.models.cluster import MoveMemberRequest as MoveMemberRequest
    from raftfs.models.cluster import NewLeader as NewLeader
    from raftfs.models.cluster import NodeReport as NodeReport
    from raftfs.models.cluster import ReaderReport as ReaderReport
    from raftfs.models.cluster import Role as Role
    from raftfs.models.cluster import ScrubReport as ScrubReport
    from raftfs.models.cluster import ScrubReports as ScrubReports
    from raftfs.models.cluster import TrafficReport as TrafficReport
    from raftfs.models.cluster import TransferRequest as TransferRequest
    from raftfs.models.files import Author as Author
    from raftfs.models.files import CopyRequest as CopyRequest
    from raftfs.models.files import Entry as Entry
    from raftfs.models.files import EntryList as EntryList
    from raftfs.models.files import EntryType as EntryType
    from raftfs.models.files import ExportEntry as ExportEntry
    from raftfs.models.files import ExportPage as ExportPage
    from raftfs.models.files import MetadataPatch as MetadataPatch
    from raftfs.models.files import MoveRequest as MoveRequest
    from raftfs.models.files import ObjectLock as ObjectLock
    from raftfs.models.files import ObjectLockRequest as ObjectLockRequest
    from raftfs.models.files import PrunedEntry as PrunedEntry
    from raftfs.models.files import PublicRequest as PublicRequest
    from raftfs.models.files import RetentionMode as RetentionMode
    from raftfs.models.files import UploadEntry as UploadEntry
    from raftfs.models.files import UploadList as UploadList
    from raftfs.models.history import Bookmark as Bookmark
    from raftfs.models.history import Change as Change
    from raftfs.models.history import ForgetRequest as ForgetRequest
    from raftfs.models.history import Forgotten as Forgotten
    from raftfs.models.history import PrunedHistory as PrunedHistory
    from raftfs.models.history import Removal as Removal
    from raftfs.models.history import SnapshotEntry as SnapshotEntry
    from raftfs.models.history import SnapshotList as SnapshotList
    from raftfs.models.history import SnapshotRequest as SnapshotRequest
    from raftfs.models.history import UndeleteRequest as UndeleteRequest
    from raftfs.models.history import Version as Version
    from raftfs.models.history import VersionList as VersionList
    from raftfs.models.history import VersionTagsRequest as VersionTagsRequest
    from raftfs.models.history import WatchEvent as WatchEvent
    from raftfs.models.leader import LeaderRef as LeaderRef
    from raftfs.models.leader import LeaderStatus as LeaderStatus
    from raftfs.models.leader import MemberAddress as MemberAddress
    from raftfs.models.locking import DelegatedLock as DelegatedLock
    from raftfs.models.locking import DelegationEntry as DelegationEntry
    from raftfs.models.locking import DelegationList as DelegationList
    from raftfs.models.locking import DelegationRequest as DelegationRequest
    from raftfs.models.locking import DelegationReturn as DelegationReturn
    from raftfs.models.locking import LeaseEntry as LeaseEntry
    from raftfs.models.locking import LeaseList as LeaseList
    from raftfs.models.locking import LeaseRenewal as LeaseRenewal
    from raftfs.models.locking import LeaseRequest as LeaseRequest
    from raftfs.models.locking import LeaseTurn as LeaseTurn
    from raftfs.models.locking import LockEntry as LockEntry
    from raftfs.models.locking import LockList as LockList
    from raftfs.models.locking import LockRequest as LockRequest
    from raftfs.models.placement import MemberPlacement as MemberPlacement
    from raftfs.models.placement import PlacementPlan as PlacementPlan
    from raftfs.models.placement import PlacementReport as PlacementReport
    from raftfs.models.placement import PlacementRequest as PlacementRequest
    from raftfs.models.placement import WitnessReport as WitnessReport
    from raftfs.models.quotas import Quota as Quota
    from raftfs.models.quotas import QuotaList as QuotaList
    from raftfs.models.quotas import QuotaRequest as QuotaRequest
    from raftfs.models.settings import CORS_ORIGIN_PATTERN as CORS_ORIGIN_PATTERN
    from raftfs.models.settings import CorsOrigins as CorsOrigins
    from raftfs.models.settings import CorsRequest as CorsRequest
    from raftfs.models.settings import Settings as Settings
    from raftfs.models.settings import SettingsPatch as SettingsPatch
    from raftfs.models.validation import wrong_fields as wrong_fields

_LAZY = LazyPackage(
    __name__,
    modules=[
        "binding_conditions",
        "bucket_policy",
        "buckets",
        "lifecycle",
        "monitoring",
        "object_lock",
        "public_access",
        "replication",
        "sign_in",
        "temporary_keys",
        "transactions",
        "undo",
        "users",
    ],
    exports={
        "access": """
            Grant KeyRestriction S3Secret ShareEntry ShareList ShareRequest TokenEntry TokenList TokenRequest Whoami
        """,
        "base": "REVISION_MAX Consistency Problem",
        "cluster": """
            CertificateReport Check ClusterStatus Damage DiskReport FormatRange Member MemberList MemberRequest
            MoveMemberRequest NewLeader NodeReport ReaderReport Role ScrubReport ScrubReports TrafficReport
            TransferRequest
        """,
        "files": """
            Author CopyRequest Entry EntryList EntryType ExportEntry ExportPage MetadataPatch MoveRequest ObjectLock
            ObjectLockRequest PrunedEntry PublicRequest RetentionMode UploadEntry UploadList
        """,
        "history": """
            Bookmark Change ForgetRequest Forgotten PrunedHistory Removal SnapshotEntry SnapshotList SnapshotRequest
            UndeleteRequest Version VersionList VersionTagsRequest WatchEvent
        """,
        "leader": "LeaderRef LeaderStatus MemberAddress",
        "locking": """
            DelegatedLock DelegationEntry DelegationList DelegationRequest DelegationReturn LeaseEntry LeaseList
            LeaseRenewal LeaseRequest LeaseTurn LockEntry LockList LockRequest
        """,
        "placement": "MemberPlacement PlacementPlan PlacementReport PlacementRequest WitnessReport",
        "quotas": "Quota QuotaList QuotaRequest",
        "settings": "CORS_ORIGIN_PATTERN CorsOrigins CorsRequest Settings SettingsPatch",
        "validation": "wrong_fields",
    },
)

if not TYPE_CHECKING:  # type checkers would accept every misspelled name
    __all__ = [*_LAZY.exported_names, "HOLD_PREFIX"]
    __getattr__ = _LAZY.load
    __dir__ = _LAZY.list_names
