"""raftfs: a strongly consistent distributed file store, replicated with Raft.

``connect`` (or ``Client``) and ``AsyncClient`` are the clients of a cluster. ``Node`` with a ``NodeConfig`` embeds a
server in your own program. ``LocalCluster`` starts a cluster of real processes on this machine, for tests and
demos. Exceptions are in ``raftfs.errors``. The other names are types of arguments and results, such as ``Entry``.

Each name is imported on first use, so ``import raftfs`` is fast and a client never loads server code. Start reading at
``client`` or ``server``. ``interfaces``, ``copying``, ``fsspec`` and ``django`` build on the client, and everything
builds on ``common``.
"""

from __future__ import annotations

import sys
from importlib import import_module
from typing import TYPE_CHECKING, Any

from raftfs import errors as errors
from raftfs.compatibility.client_only import ServerPackageGuard, explain_import_error
from raftfs.compatibility.import_aliases import AliasFinder

if TYPE_CHECKING:
    from raftfs import client as client
    from raftfs import config as config
    from raftfs import limits as limits
    from raftfs import models as models
    from raftfs import testing as testing
    from raftfs.client import AsyncClient as AsyncClient
    from raftfs.client import AsyncLease as AsyncLease
    from raftfs.client import AsyncReader as AsyncReader
    from raftfs.client import AsyncReadingTransaction as AsyncReadingTransaction
    from raftfs.client import AsyncTextReader as AsyncTextReader
    from raftfs.client import AsyncTextWriter as AsyncTextWriter
    from raftfs.client import AsyncWatch as AsyncWatch
    from raftfs.client import AsyncWriter as AsyncWriter
    from raftfs.client import BothSummary as BothSummary
    from raftfs.client import Client as Client
    from raftfs.client import Held as Held
    from raftfs.client import HeldLease as HeldLease
    from raftfs.client import Options as Options
    from raftfs.client import Progress as Progress
    from raftfs.client import ReadableFile as ReadableFile
    from raftfs.client import ReadableTextFile as ReadableTextFile
    from raftfs.client import ReadingTransaction as ReadingTransaction
    from raftfs.client import ReadWriteFile as ReadWriteFile
    from raftfs.client import RestoreSummary as RestoreSummary
    from raftfs.client import Slice as Slice
    from raftfs.client import SyncSummary as SyncSummary
    from raftfs.client import Transaction as Transaction
    from raftfs.client import TreeSummary as TreeSummary
    from raftfs.client import Watch as Watch
    from raftfs.client import WritableFile as WritableFile
    from raftfs.client import WritableTextFile as WritableTextFile
    from raftfs.client import connect as connect
    from raftfs.client.api.admin.uploads import UnfinishedUpload as UnfinishedUpload
    from raftfs.client.http.body import Source as Source
    from raftfs.client.http.encoding import Ack as Ack
    from raftfs.common.paths import StorePath as StorePath
    from raftfs.config import NodeConfig as NodeConfig
    from raftfs.embedded.node import Node as Node
    from raftfs.models import Author as Author
    from raftfs.models import Bookmark as Bookmark
    from raftfs.models import CertificateReport as CertificateReport
    from raftfs.models import Change as Change
    from raftfs.models import Check as Check
    from raftfs.models import ClusterStatus as ClusterStatus
    from raftfs.models import Consistency as Consistency
    from raftfs.models import Damage as Damage
    from raftfs.models import DiskReport as DiskReport
    from raftfs.models import Entry as Entry
    from raftfs.models import EntryList as EntryList
    from raftfs.models import EntryType as EntryType
    from raftfs.models import ExportEntry as ExportEntry
    from raftfs.models import ExportPage as ExportPage
    from raftfs.models import Forgotten as Forgotten
    from raftfs.models import FormatRange as FormatRange
    from raftfs.models import Grant as Grant
    from raftfs.models import LeaderRef as LeaderRef
    from raftfs.models import LeaseEntry as LeaseEntry
    from raftfs.models import Member as Member
    from raftfs.models import MemberPlacement as MemberPlacement
    from raftfs.models import NodeReport as NodeReport
    from raftfs.models import ObjectLock as ObjectLock
    from raftfs.models import ObjectLockRequest as ObjectLockRequest
    from raftfs.models import PlacementPlan as PlacementPlan
    from raftfs.models import PlacementReport as PlacementReport
    from raftfs.models import PrunedEntry as PrunedEntry
    from raftfs.models import PrunedHistory as PrunedHistory
    from raftfs.models import Quota as Quota
    from raftfs.models import ReaderReport as ReaderReport
    from raftfs.models import Removal as Removal
    from raftfs.models import RetentionMode as RetentionMode
    from raftfs.models import ScrubReport as ScrubReport
    from raftfs.models import Settings as Settings
    from raftfs.models import ShareEntry as ShareEntry
    from raftfs.models import SnapshotEntry as SnapshotEntry
    from raftfs.models import TokenEntry as TokenEntry
    from raftfs.models import TrafficReport as TrafficReport
    from raftfs.models import Version as Version
    from raftfs.models import VersionList as VersionList
    from raftfs.models import WatchEvent as WatchEvent
    from raftfs.models import Whoami as Whoami
    from raftfs.models import WitnessReport as WitnessReport
    from raftfs.models.binding_conditions import BindingCondition as BindingCondition
    from raftfs.models.buckets import Bucket as Bucket
    from raftfs.models.buckets import CorsRule as CorsRule
    from raftfs.models.buckets import HistoryPolicy as HistoryPolicy
    from raftfs.models.buckets import HistoryPolicyStatus as HistoryPolicyStatus
    from raftfs.models.buckets import NotificationRule as NotificationRule
    from raftfs.models.buckets import PublicAccessBlock as PublicAccessBlock
    from raftfs.models.lifecycle import Lifecycle as Lifecycle
    from raftfs.models.lifecycle import LifecyclePass as LifecyclePass
    from raftfs.models.lifecycle import LifecyclePreview as LifecyclePreview
    from raftfs.models.lifecycle import LifecycleRule as LifecycleRule
    from raftfs.models.monitoring import MemberUsage as MemberUsage
    from raftfs.models.object_lock import LockedVersion as LockedVersion
    from raftfs.models.object_lock import LockedVersionList as LockedVersionList
    from raftfs.models.object_lock import ObjectLockConfig as ObjectLockConfig
    from raftfs.models.sign_in import Binding as Binding
    from raftfs.models.sign_in import Credential as Credential
    from raftfs.models.sign_in import DeviceAuthorization as DeviceAuthorization
    from raftfs.models.sign_in import Provider as Provider
    from raftfs.models.sign_in import ProviderDetails as ProviderDetails
    from raftfs.models.sign_in import RejectedSignIn as RejectedSignIn
    from raftfs.models.sign_in import RejectedSignInList as RejectedSignInList
    from raftfs.models.temporary_keys import TemporaryKey as TemporaryKey
    from raftfs.models.transactions import OperationResult as OperationResult
    from raftfs.models.transactions import TransactionResult as TransactionResult
    from raftfs.models.undo import ChangeList as ChangeList
    from raftfs.models.undo import UndoneChange as UndoneChange
    from raftfs.models.undo import UndoResult as UndoResult
    from raftfs.models.users import AccessPolicy as AccessPolicy
    from raftfs.models.users import ServiceAccount as ServiceAccount
    from raftfs.models.users import User as User
    from raftfs.server.node_status import NodeStatus as NodeStatus
    from raftfs.testing import LocalCluster as LocalCluster

__version__ = "0.7.0"

_PUBLIC_NAMES_BY_MODULE = {
    "raftfs.client": """
        AsyncClient AsyncLease AsyncReader AsyncTextReader AsyncTextWriter AsyncWatch AsyncWriter BothSummary Client
        Held HeldLease Options Progress ReadableFile ReadWriteFile RestoreSummary Slice SyncSummary Transaction
        TreeSummary Watch WritableFile WritableTextFile connect AsyncReadingTransaction ReadingTransaction
        ReadableTextFile
    """,
    "raftfs.client.api.admin.uploads": "UnfinishedUpload",
    "raftfs.client.http.body": "Source",
    "raftfs.client.http.encoding": "Ack",
    "raftfs.config": "NodeConfig",
    "raftfs.models": """
        Bookmark CertificateReport Change Check ClusterStatus Consistency Damage DiskReport Entry EntryList EntryType
        ExportEntry ExportPage Forgotten FormatRange Grant LeaderRef LeaseEntry Member MemberPlacement NodeReport
        PlacementPlan PlacementReport Quota Removal ScrubReport Settings ShareEntry SnapshotEntry TokenEntry
        Author TrafficReport Version VersionList WatchEvent Whoami ObjectLock ObjectLockRequest RetentionMode
        PrunedEntry PrunedHistory ReaderReport WitnessReport
    """,
    "raftfs.common.paths": "StorePath",
    "raftfs.embedded.node": "Node",
    "raftfs.server.node_status": "NodeStatus",
    "raftfs.testing": "LocalCluster",
    "raftfs.models.binding_conditions": "BindingCondition",
    "raftfs.models.buckets": "Bucket CorsRule HistoryPolicy HistoryPolicyStatus NotificationRule PublicAccessBlock",
    "raftfs.models.lifecycle": "Lifecycle LifecyclePass LifecyclePreview LifecycleRule",
    "raftfs.models.monitoring": "MemberUsage",
    "raftfs.models.object_lock": "LockedVersion LockedVersionList ObjectLockConfig",
    "raftfs.models.sign_in": "Binding Credential DeviceAuthorization Provider ProviderDetails RejectedSignIn "
    "RejectedSignInList",
    "raftfs.models.temporary_keys": "TemporaryKey",
    "raftfs.models.transactions": "OperationResult TransactionResult",
    "raftfs.models.undo": "ChangeList UndoneChange UndoResult",
    "raftfs.models.users": "AccessPolicy ServiceAccount User",
}

_MODULE_BY_NAME = {name: module for module, names in _PUBLIC_NAMES_BY_MODULE.items() for name in names.split()}
__all__ = [*_MODULE_BY_NAME, "errors"]

sys.meta_path.insert(0, AliasFinder())
sys.meta_path.insert(0, ServerPackageGuard())


if not TYPE_CHECKING:  # type checkers would accept every misspelled name

    def __getattr__(name: str) -> Any:
        if name not in _MODULE_BY_NAME:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        try:
            return getattr(import_module(_MODULE_BY_NAME[name]), name)
        except ImportError as error:
            if (reason := explain_import_error(f"raftfs.{name}", error)) is None:
                raise
            raise errors.ConfigError(reason) from error


def __dir__() -> list[str]:
    return sorted({*globals(), *_MODULE_BY_NAME})
