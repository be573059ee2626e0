"""The objects that several handlers share, and the caches that a rollback must reset."""

from raftfs.server.state.access.share_endings import ShareEndings
from raftfs.server.state.access.tokens import Tokens
from raftfs.server.state.chunks.placement import PlacementCommandHandler
from raftfs.server.state.chunks.uploads import Uploads
from raftfs.server.state.files.quotas import Quotas
from raftfs.server.state.files.standby import StandbyState
from raftfs.server.state.files.tree import FileTree
from raftfs.server.state.locking.leases import Leases
from raftfs.server.state.object_lock.guard import ObjectLockGuard
from raftfs.server.state.queries.events import EventLog
from raftfs.server.state.storage.pack_writer import PackWriter
from raftfs.server.state.storage.packs import StateConnection
from raftfs.server.state.storage.schema import StateMeta, load_meta
from raftfs.server.state.tables.authorship import AuthorshipRecorder
from raftfs.server.state.tables.batch_insert import InsertBuffer
from raftfs.server.state.tables.contents import ContentRefCounts
from raftfs.server.state.tables.idempotency import IdempotencyStore
from raftfs.server.state.tables.subtree_changes import SubtreeChanges
from raftfs.server.state.tables.timelines import TimelineRecorder
from raftfs.server.state.versioning.change_tracker import ChangeTracker


class StateParts:
    """Each of these exists once per database, because it has buffers or caches, or is built on one that has."""

    def __init__(self, db: StateConnection, meta: StateMeta, packs: PackWriter) -> None:
        self.db = db
        self.meta = meta
        self.packs = packs
        self.rows = InsertBuffer(db)

        # What decides whether a command runs.
        self.tokens = Tokens(db, meta)
        self.idempotency = IdempotencyStore(db, meta, self.rows)
        self.standby = StandbyState(db, meta)
        self.leases = Leases(db, meta)

        # What commands change.
        self.placement = PlacementCommandHandler(db, meta)
        self.uploads = Uploads(db, meta, self.placement)
        self.tree = FileTree(db, meta, self.rows, self.uploads, ContentRefCounts(db, meta, packs), Quotas(db, meta))
        self.object_lock = ObjectLockGuard(self.tree, self.rows, self.standby)
        self.share_endings = ShareEndings(db, self.rows)

        # What records their changes.
        self.authorship = AuthorshipRecorder(db, self.rows)
        self.events = EventLog(db, meta, self.rows)
        self.subtree_changes = SubtreeChanges(db)
        self.tracker = ChangeTracker(self.tree, self.rows)
        self.timelines = TimelineRecorder(db, meta)

    def reset_cached_times(self) -> None:
        self.events.reset_cache()
        self.idempotency.reset_cache()

    def roll_back(self) -> None:
        """Roll back all entries of the open transaction, in the database and in all caches."""
        # Every cache that a command can change belongs here. A stale one makes this member diverge on the retry.
        self.tree.clear_directory_cache()
        self.rows.discard()
        self.events.reset_cache()
        self.idempotency.reset_cache()
        self.tree.quotas.discard_usage_changes()
        self.tree.directory_times.discard()
        self.subtree_changes.discard()
        self.timelines.reset_cache()
        self.authorship.reset_cache()
        self.tokens.reset_cache()
        self.share_endings.reset_cache()
        if self.db.in_transaction:
            self.db.execute("ROLLBACK")
        self.meta.copy_from(load_meta(self.db, self.meta.formats))
        self.standby.reload()
        self.object_lock.directories.reload()
        self.tree.history_policies.reload()
        self.packs.discard()
