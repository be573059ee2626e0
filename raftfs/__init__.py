"""raftfs: a strongly consistent distributed file store, replicated with Raft.

``connect`` (or ``Client``) and ``AsyncClient`` are the clients of a cluster. ``Node`` with a ``NodeConfig`` embeds a
server in your own program. ``LocalCluster`` starts a cluster of real processes on this machine, for tests and
demos. Exceptions are in ``raftfs.errors``. The other names are types of arguments and results, such as ``Entry``.

Each name is imported on first use, so ``import raftfs`` is fast and a client never loads server code. Start reading at
``client`` or ``server``. ``interfaces``, ``copying``, ``fsspec`` and ``django`` build on the client, and everything
builds on ``common``.
"""

import sys
from importlib import import_module
from typing import TYPE_CHECKING, Any

from raftfs import errors
from raftfs.common.client_only import ServerPackageGuard, explain_import_error
lazy from raftfs import client as client
lazy from raftfs import limits as limits
lazy from raftfs import models as models
lazy from raftfs.client import (
    AsyncClient,
    AsyncLease,
    AsyncReader,
    AsyncReadingTransaction,
    AsyncTextReader,
    AsyncTextWriter,
    AsyncWatch,
    AsyncWriter,
    BothSummary,
    Client,
    DiffSummary,
    Held,
    HeldLease,
    Options,
    Progress,
    ReadableFile,
    ReadableTextFile,
    ReadingTransaction,
    ReadWriteFile,
    RestoreSummary,
    Slice,
    SyncSummary,
    Transaction,
    TreeSummary,
    Watch,
    WritableFile,
    WritableTextFile,
    connect,
)
lazy from raftfs.client.api.admin.uploads import UnfinishedUpload
lazy from raftfs.client.http.body import Source
lazy from raftfs.client.http.encoding import Ack
lazy from raftfs.common.paths import StorePath
lazy from raftfs.models import (
    Author,
    Bookmark,
    CertificateReport,
    Change,
    Check,
    ClusterStatus,
    Consistency,
    Damage,
    DiskReport,
    Entry,
    EntryList,
    EntryType,
    ExportEntry,
    ExportPage,
    Forgotten,
    FormatRange,
    Grant,
    LeaderRef,
    LeaseEntry,
    Member,
    MemberPlacement,
    NodeReport,
    ObjectLock,
    ObjectLockRequest,
    PlacementPlan,
    PlacementReport,
    PrunedEntry,
    PrunedHistory,
    Quota,
    ReaderReport,
    Removal,
    RetentionMode,
    ScrubReport,
    Settings,
    ShareEntry,
    SnapshotEntry,
    TokenEntry,
    TrafficReport,
    Version,
    VersionList,
    WatchEvent,
    Whoami,
    WitnessReport,
)
lazy from raftfs.models.binding_conditions import BindingCondition
lazy from raftfs.models.buckets import (
    Bucket,
    CorsRule,
    HistoryPolicy,
    HistoryPolicyStatus,
    NotificationRule,
    PublicAccessBlock,
)
lazy from raftfs.models.lifecycle import Lifecycle, LifecyclePass, LifecyclePreview, LifecycleRule
lazy from raftfs.models.monitoring import BucketHistory, DiskUse, MemberUsage
lazy from raftfs.models.object_lock import LockedVersion, LockedVersionList, ObjectLockConfig
lazy from raftfs.models.sign_in import (
    Binding,
    Credential,
    DeviceAuthorization,
    Provider,
    ProviderDetails,
    RejectedSignIn,
    RejectedSignInList,
)
lazy from raftfs.models.temporary_keys import TemporaryKey
lazy from raftfs.models.transactions import OperationResult, TransactionResult
lazy from raftfs.models.undo import AuthorChange, AuthorEvent, ChangeList, UndoneChange, UndoResult
lazy from raftfs.models.users import AccessPolicy, ServiceAccount, User

__version__ = "0.8.0"

__all__ = [
    "AccessPolicy",
    "Ack",
    "AsyncClient",
    "AsyncLease",
    "AsyncReader",
    "AsyncReadingTransaction",
    "AsyncTextReader",
    "AsyncTextWriter",
    "AsyncWatch",
    "AsyncWriter",
    "Author",
    "AuthorChange",
    "AuthorEvent",
    "Binding",
    "BindingCondition",
    "Bookmark",
    "BothSummary",
    "Bucket",
    "BucketHistory",
    "CertificateReport",
    "Change",
    "ChangeList",
    "Check",
    "Client",
    "ClusterStatus",
    "Consistency",
    "CorsRule",
    "Credential",
    "Damage",
    "DeviceAuthorization",
    "DiffSummary",
    "DiskReport",
    "DiskUse",
    "Entry",
    "EntryList",
    "EntryType",
    "ExportEntry",
    "ExportPage",
    "Forgotten",
    "FormatRange",
    "Grant",
    "Held",
    "HeldLease",
    "HistoryPolicy",
    "HistoryPolicyStatus",
    "LeaderRef",
    "LeaseEntry",
    "Lifecycle",
    "LifecyclePass",
    "LifecyclePreview",
    "LifecycleRule",
    "LocalCluster",
    "LockedVersion",
    "LockedVersionList",
    "Member",
    "MemberPlacement",
    "MemberUsage",
    "Node",
    "NodeConfig",
    "NodeReport",
    "NodeStatus",
    "NotificationRule",
    "ObjectLock",
    "ObjectLockConfig",
    "ObjectLockRequest",
    "OperationResult",
    "Options",
    "PlacementPlan",
    "PlacementReport",
    "Progress",
    "Provider",
    "ProviderDetails",
    "PrunedEntry",
    "PrunedHistory",
    "PublicAccessBlock",
    "Quota",
    "ReadWriteFile",
    "ReadableFile",
    "ReadableTextFile",
    "ReaderReport",
    "ReadingTransaction",
    "RejectedSignIn",
    "RejectedSignInList",
    "Removal",
    "RestoreSummary",
    "RetentionMode",
    "ScrubReport",
    "ServiceAccount",
    "Settings",
    "ShareEntry",
    "Slice",
    "SnapshotEntry",
    "Source",
    "StorePath",
    "SyncSummary",
    "TemporaryKey",
    "TokenEntry",
    "TrafficReport",
    "Transaction",
    "TransactionResult",
    "TreeSummary",
    "UndoResult",
    "UndoneChange",
    "UnfinishedUpload",
    "User",
    "Version",
    "VersionList",
    "Watch",
    "WatchEvent",
    "Whoami",
    "WitnessReport",
    "WritableFile",
    "WritableTextFile",
    "connect",
    "errors",
]

sys.meta_path.insert(0, ServerPackageGuard())

# A client-only installation lacks these names. Unlike a lazy import, ``__getattr__`` can say why.
_MODULE_BY_SERVER_NAME = {
    "LocalCluster": "raftfs.testing",
    "Node": "raftfs.embedded.node",
    "NodeConfig": "raftfs.config",
    "NodeStatus": "raftfs.server.node_status",
}

if TYPE_CHECKING:
    from raftfs import config as config
    from raftfs import testing as testing
    from raftfs.config import NodeConfig
    from raftfs.embedded.node import Node
    from raftfs.server.node_status import NodeStatus
    from raftfs.testing import LocalCluster
else:  # type checkers would accept every misspelled name

    def __getattr__(name: str) -> Any:
        if name not in _MODULE_BY_SERVER_NAME:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        try:
            return getattr(import_module(_MODULE_BY_SERVER_NAME[name]), name)
        except ImportError as error:
            if (reason := explain_import_error(f"raftfs.{name}", error)) is None:
                raise
            raise errors.ConfigError(reason) from error


def __dir__() -> list[str]:
    return sorted({*globals(), *_MODULE_BY_SERVER_NAME})
