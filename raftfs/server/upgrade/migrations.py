"""The schema migrations of each data format. The comments name modules of ``server.state``."""

from collections.abc import Mapping
from typing import Final

SCHEMA_MIGRATIONS: Final[Mapping[int, tuple[str, ...]]] = {
    # The secrets with which S3 clients sign requests; a row is deleted with its token.
    2: ("CREATE TABLE s3_key (token INTEGER PRIMARY KEY, secret TEXT NOT NULL)",),
    # Versions and deletions that are hidden from the history of a path; see ``version_tables.forgotten``.
    3: (
        """CREATE TABLE forgotten (
            path TEXT NOT NULL, revision INTEGER NOT NULL, inode INTEGER NOT NULL, until INTEGER NOT NULL,
            back INTEGER NOT NULL, since INTEGER NOT NULL, PRIMARY KEY (path, revision, inode)) WITHOUT ROWID""",
        "CREATE INDEX forgotten_by_end ON forgotten (until)",
        # Rows of expired leases are ignored; see ``locking.file_locks``.
        """CREATE TABLE lock (
            path TEXT NOT NULL, start INTEGER NOT NULL, stop INTEGER NOT NULL, is_write INTEGER NOT NULL,
            token INTEGER NOT NULL, owner INTEGER NOT NULL, PRIMARY KEY (path, start, token, owner)) WITHOUT ROWID""",
        "CREATE INDEX forgotten_by_inode ON forgotten (inode, revision)",
    ),
    4: (
        # The tree's revision at the start of each minute in which it changed; see ``tables.time_index``.
        "CREATE TABLE minute (start_ms INTEGER PRIMARY KEY, revision INTEGER NOT NULL)",
        "INSERT INTO minute SELECT time_ms - time_ms % 60000 AS start, min(since) FROM event GROUP BY start",
        # The path deleted at each revision, for listing deletions across directories; see ``deleted_entries``.
        "CREATE TABLE removal (revision INTEGER PRIMARY KEY, path TEXT NOT NULL)",
        # digest is NULL for a public share. inode is set if the share is valid only for the file's contents at
        # ``revision``. Ids are never reused.
        """CREATE TABLE share (
            id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT NOT NULL UNIQUE, path TEXT NOT NULL, digest BLOB UNIQUE,
            password BLOB, maker TEXT NOT NULL, created_ms INTEGER NOT NULL, expires_at_ms INTEGER, revision INTEGER,
            inode INTEGER)""",
        "CREATE UNIQUE INDEX share_for_all ON share (path) WHERE digest IS NULL",
        # This node's packs; see ``storage.packs``. size: the committed bytes. synced: the fsynced bytes. crc: the
        # checksum of the bytes between the two. live: approximately the bytes that rows reference.
        """CREATE TABLE pack (
            number INTEGER PRIMARY KEY, size INTEGER NOT NULL, synced INTEGER NOT NULL, crc INTEGER NOT NULL,
            live INTEGER NOT NULL)""",
        # The placement table as MessagePack; see ``chunks.placement``. Without a row, every member stores every chunk.
        """CREATE TABLE placement (
            id INTEGER PRIMARY KEY CHECK (id = 1), number INTEGER NOT NULL, data BLOB NOT NULL)""",
        # Small overwrites of files; see ``tables.patches``. patch.content is the content with the patch's bytes.
        """CREATE TABLE series (
            id INTEGER PRIMARY KEY, base INTEGER NOT NULL, newest INTEGER, patches INTEGER NOT NULL,
            bytes INTEGER NOT NULL, chunks INTEGER NOT NULL)""",
        """CREATE TABLE patch (
            series INTEGER NOT NULL, offset INTEGER NOT NULL, length INTEGER NOT NULL, content INTEGER NOT NULL,
            PRIMARY KEY (series, offset, length, content)) WITHOUT ROWID""",
        """CREATE TABLE patched (
            content INTEGER PRIMARY KEY, series INTEGER NOT NULL, last INTEGER NOT NULL, size INTEGER NOT NULL)""",
        "CREATE INDEX patched_by_series ON patched (series)",
        # Rows of expired leases are ignored; see ``locking.delegations``.
        "CREATE TABLE delegation (path TEXT PRIMARY KEY, token INTEGER NOT NULL, number INTEGER NOT NULL)",
        # The state of a standby cluster; see ``files.standby``. data is MessagePack.
        """CREATE TABLE marker (
            id INTEGER PRIMARY KEY CHECK (id = 1), version INTEGER NOT NULL, data BLOB NOT NULL,
            shown INTEGER NOT NULL)""",
        "CREATE TABLE copied (id INTEGER PRIMARY KEY CHECK (id = 1), data BLOB NOT NULL)",
        """CREATE TABLE lag (
            source TEXT, target TEXT, ms INTEGER NOT NULL, revisions INTEGER NOT NULL, size INTEGER NOT NULL,
            time_ms INTEGER NOT NULL, PRIMARY KEY (source, target))""",
    ),
    5: (
        # The history to which each revision belongs; see ``tables.timelines``.
        "CREATE TABLE timeline (first_revision INTEGER PRIMARY KEY, term INTEGER NOT NULL, id BLOB NOT NULL)",
        "CREATE TABLE cluster_identity (id INTEGER PRIMARY KEY CHECK (id = 1), identity BLOB NOT NULL)",
        "ALTER TABLE lag ADD COLUMN is_diverged INTEGER NOT NULL DEFAULT 0",
        "ALTER TABLE lag ADD COLUMN failed_files INTEGER NOT NULL DEFAULT 0",
        # See ``files.backup_reports``.
        """CREATE TABLE backup (
            destination TEXT PRIMARY KEY, revision INTEGER NOT NULL, files INTEGER NOT NULL, size INTEGER NOT NULL,
            started_ms INTEGER NOT NULL)""",
        # The paths that the replicators of a standby have skipped; see ``files.standby``.
        "CREATE TABLE failed_path (path TEXT PRIMARY KEY, reason TEXT NOT NULL, files INTEGER NOT NULL)",
        # Forgotten versions awaiting erasure, and the log indexes of the last request and the last seal; see
        # ``erasure.batches``. content_truncated: the contents that erasure has truncated.
        """CREATE TABLE erasure_queue (
            id INTEGER PRIMARY KEY AUTOINCREMENT, log_index INTEGER NOT NULL, inode INTEGER NOT NULL,
            revision INTEGER NOT NULL, until INTEGER NOT NULL, content INTEGER NOT NULL, last_patch INTEGER NOT NULL,
            has_metadata INTEGER NOT NULL)""",
        """CREATE TABLE erasure (
            id INTEGER PRIMARY KEY CHECK (id = 1), requested INTEGER NOT NULL, sealed INTEGER NOT NULL)""",
        "INSERT INTO erasure VALUES (1, 0, 0)",
        "CREATE TABLE content_truncated (content INTEGER PRIMARY KEY)",
        "ALTER TABLE meta ADD COLUMN steady_ms INTEGER NOT NULL DEFAULT 0",
        # steady_end_ms: the steady time until which a snapshot is locked, or NULL; see ``files.snapshots``.
        "ALTER TABLE snapshot ADD COLUMN steady_end_ms INTEGER",
        "ALTER TABLE snapshot ADD COLUMN is_scheduled INTEGER NOT NULL DEFAULT 0",
        # Object lock; see ``version_tables.locked_versions``. The columns from inode to metadata are those of
        # ``version``.
        "CREATE TABLE lock_configuration (path TEXT PRIMARY KEY, mode TEXT, days INTEGER, years INTEGER)",
        """CREATE TABLE locked_version (
            id INTEGER PRIMARY KEY, path TEXT NOT NULL, origin INTEGER NOT NULL, since INTEGER NOT NULL, until INTEGER,
            ended_ms INTEGER, removed_at INTEGER, removed_ms INTEGER, inode INTEGER NOT NULL, rev_from INTEGER NOT NULL,
            size INTEGER NOT NULL, created_ms INTEGER NOT NULL, modified_ms INTEGER NOT NULL, content INTEGER NOT NULL,
            content_type TEXT, metadata BLOB, mode TEXT, retain_until_ms INTEGER NOT NULL,
            steady_end_ms INTEGER NOT NULL, default_from_ms INTEGER, legal_hold INTEGER NOT NULL)""",
        "CREATE INDEX locked_by_path ON locked_version (path, since)",
        "CREATE INDEX locked_by_origin ON locked_version (origin, path)",
        "CREATE INDEX locked_by_revision ON locked_version (rev_from, path)",
        "CREATE INDEX locked_by_content ON locked_version (content, size)",
        "CREATE INDEX locked_by_end ON locked_version (steady_end_ms) WHERE NOT legal_hold",
        "CREATE INDEX locked_by_removal ON locked_version (removed_at) WHERE removed_at IS NOT NULL",
        # See ``lifecycle.table`` and ``lifecycle.ages``. totals and rules are MessagePack. Versions are never reused.
        """CREATE TABLE lifecycle (
            version INTEGER PRIMARY KEY AUTOINCREMENT, path TEXT NOT NULL UNIQUE, since INTEGER NOT NULL,
            dated_after INTEGER NOT NULL, set_ms INTEGER NOT NULL, due_ms INTEGER NOT NULL, late_ms INTEGER NOT NULL,
            passed_ms INTEGER, totals BLOB, rules BLOB NOT NULL)""",
        "CREATE INDEX lifecycle_by_due ON lifecycle (due_ms)",
        "CREATE TABLE lifecycle_hour (revision INTEGER PRIMARY KEY, time_ms INTEGER NOT NULL)",
        "CREATE TABLE lifecycle_step (id INTEGER PRIMARY KEY, from_ms INTEGER NOT NULL, until_ms INTEGER NOT NULL)",
        # The token that created each object and the account that it counts against; see ``ownership``. 0: no token.
        """CREATE TABLE owner (
            kind TEXT NOT NULL, key BLOB NOT NULL, token INTEGER NOT NULL, account INTEGER NOT NULL,
            PRIMARY KEY (kind, key)) WITHOUT ROWID""",
        # A token that is newer than a share merely reuses the name of the share's creator.
        """INSERT INTO owner SELECT 'share', share.id, token.id, token.id
            FROM share JOIN token ON token.name = share.maker AND token.created_ms <= share.created_ms""",
        """UPDATE share SET expires_at_ms = (
            SELECT coalesce(min(token.expires_at_ms, share.expires_at_ms), token.expires_at_ms, share.expires_at_ms)
            FROM owner JOIN token ON token.id = owner.token WHERE kind = 'share' AND key = +share.id)
            WHERE id IN (SELECT key FROM owner WHERE kind = 'share')""",
        # policy is MessagePack. A path can have a policy in addition to a plain public share; see ``access.shares``.
        "ALTER TABLE share ADD COLUMN lists INTEGER NOT NULL DEFAULT 1",
        "ALTER TABLE share ADD COLUMN policy BLOB",
        "DROP INDEX share_for_all",
        "CREATE INDEX share_by_path ON share (digest, path)",
        # See ``tables.authorship`` and ``history.authorship_pruning``. author is MessagePack; nil for none.
        """CREATE TABLE authorship (
            revision INTEGER PRIMARY KEY, author BLOB NOT NULL, delayed INTEGER, until INTEGER, marked INTEGER)""",
        """CREATE TABLE authorship_pruning (
            id INTEGER PRIMARY KEY CHECK (id = 1), horizon INTEGER NOT NULL, inode INTEGER, revision INTEGER)""",
        "INSERT INTO authorship_pruning VALUES (1, 0, NULL, NULL)",
        # The time of the last use, or 0; see ``access.token_use``.
        "ALTER TABLE token ADD COLUMN used_ms INTEGER NOT NULL DEFAULT 0",
        "CREATE TABLE cors_origin (position INTEGER PRIMARY KEY, origin TEXT NOT NULL)",
        # Single sign-on; see ``access.bindings`` and ``access.sessions``. grants is MessagePack.
        """CREATE TABLE binding (
            number INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT NOT NULL UNIQUE, provider TEXT NOT NULL,
            claim TEXT NOT NULL, value TEXT NOT NULL, created_ms INTEGER NOT NULL, grants BLOB NOT NULL)""",
        # kind is 'session', 'key', or NULL for an ordinary token, in which case the person is its creator.
        "ALTER TABLE token ADD COLUMN kind TEXT",
        "ALTER TABLE token ADD COLUMN provider TEXT",
        "ALTER TABLE token ADD COLUMN subject TEXT",
        "ALTER TABLE token ADD COLUMN display_name TEXT",
        "ALTER TABLE token ADD COLUMN lifetime_ms INTEGER",
        "ALTER TABLE token ADD COLUMN is_workload INTEGER NOT NULL DEFAULT 0",
        "ALTER TABLE token ADD COLUMN bindings TEXT",
        "CREATE INDEX token_by_person ON token (kind, provider, subject, expires_at_ms)",
        "CREATE INDEX token_by_expiry ON token (expires_at_ms)",
    ),
    6: (
        # The IDs of the delete markers that each revision created; see ``version_tables.version_ids``.
        "CREATE TABLE marker_id (revision INTEGER PRIMARY KEY, id TEXT NOT NULL)",
        # NULL means no limit; see ``version_tables.history_policies``.
        """CREATE TABLE history_policy (
            path TEXT PRIMARY KEY, age_s INTEGER, versions INTEGER, ended_ms INTEGER,
            deleted_at INTEGER NOT NULL DEFAULT 0)""",
        "CREATE INDEX history_policy_by_end ON history_policy (ended_ms) WHERE ended_ms IS NOT NULL",
        # See ``version_tables.kept_versions``. The columns from inode to metadata are those of ``version``.
        """CREATE TABLE kept_version (
            id INTEGER PRIMARY KEY, path TEXT NOT NULL, since INTEGER NOT NULL, until INTEGER NOT NULL,
            ended_ms INTEGER NOT NULL, removed INTEGER NOT NULL, origin INTEGER NOT NULL, version_id TEXT NOT NULL,
            due_ms INTEGER, read_at INTEGER, inode INTEGER NOT NULL, rev_from INTEGER NOT NULL, size INTEGER NOT NULL,
            created_ms INTEGER NOT NULL, modified_ms INTEGER NOT NULL, content INTEGER, content_type TEXT,
            metadata BLOB)""",
        "CREATE INDEX kept_by_path ON kept_version (path, since)",
        "CREATE INDEX kept_by_span ON kept_version (path, since) WHERE read_at IS NULL AND content IS NOT NULL",
        "CREATE INDEX kept_by_address ON kept_version (read_at, path) WHERE read_at IS NOT NULL",
        "CREATE INDEX kept_by_id ON kept_version (version_id, path)",
        "CREATE INDEX kept_by_origin ON kept_version (origin, path)",
        "CREATE INDEX kept_by_revision ON kept_version (rev_from, path)",
        "CREATE INDEX kept_by_removal ON kept_version (until) WHERE removed",
        "CREATE INDEX kept_by_content ON kept_version (content, size) WHERE content IS NOT NULL",
        "CREATE INDEX kept_by_due ON kept_version (due_ms) WHERE due_ms IS NOT NULL",
        """CREATE TABLE kept_below (
            path TEXT PRIMARY KEY, versions INTEGER NOT NULL, bytes INTEGER NOT NULL) WITHOUT ROWID""",
        # See ``version_tables.withheld_versions``. data is MessagePack.
        """CREATE TABLE withheld_version (
            id INTEGER PRIMARY KEY, path TEXT NOT NULL, rev_from INTEGER NOT NULL, size INTEGER NOT NULL,
            content INTEGER, withheld_ms INTEGER NOT NULL, due_ms INTEGER NOT NULL, data BLOB NOT NULL)""",
        "CREATE INDEX withheld_by_path ON withheld_version (path)",
        "CREATE INDEX withheld_by_revision ON withheld_version (rev_from)",
        "CREATE INDEX withheld_by_content ON withheld_version (content, size) WHERE content IS NOT NULL",
        "CREATE INDEX withheld_by_due ON withheld_version (due_ms)",
        """CREATE TABLE withheld_total (
            id INTEGER PRIMARY KEY CHECK (id = 1), versions INTEGER NOT NULL, bytes INTEGER NOT NULL)""",
        "INSERT INTO withheld_total VALUES (1, 0, 0)",
        # See ``tables.version_changes``.
        """CREATE TABLE version_change (
            number INTEGER PRIMARY KEY, revision INTEGER NOT NULL, time_ms INTEGER NOT NULL, path TEXT NOT NULL)""",
        # See ``StandbyMarkerChange.progress``.
        "CREATE TABLE replication_progress (id INTEGER PRIMARY KEY CHECK (id = 1), data BLOB NOT NULL)",
        # See ``versioning.keeping_jobs``. search is MessagePack.
        """CREATE TABLE keeping_job (
            id INTEGER PRIMARY KEY, path TEXT NOT NULL UNIQUE, first INTEGER NOT NULL, after TEXT NOT NULL,
            before INTEGER, seek INTEGER, search BLOB)""",
        "CREATE INDEX keeping_job_by_first ON keeping_job (first)",
        # See ``version_tables.pruning_cursors`` and ``history.index_pruning``. The first two are MessagePack.
        "ALTER TABLE pruning ADD COLUMN age_row BLOB",
        "ALTER TABLE pruning ADD COLUMN count_row BLOB",
        "ALTER TABLE pruning ADD COLUMN last_marker INTEGER",
        # See ``version_tables.ended_object_locks``. It is MessagePack.
        "ALTER TABLE pruning ADD COLUMN lock_row BLOB",
        # See ``tables.clock_rewinds``. after is MessagePack.
        """CREATE TABLE clock_rewind (
            id INTEGER PRIMARY KEY CHECK (id = 1), time_ms INTEGER NOT NULL, revision INTEGER NOT NULL,
            table_name TEXT NOT NULL, after BLOB NOT NULL)""",
        "ALTER TABLE quota ADD COLUMN counts_kept INTEGER",
        # See ``tables.directory_times``. A column without NOT NULL is added without a scan of its table.
        "ALTER TABLE below ADD COLUMN names_revision INTEGER",
        "ALTER TABLE below ADD COLUMN names_ms INTEGER",
        # The author of each rule by its id, as MessagePack.
        "ALTER TABLE lifecycle ADD COLUMN authors BLOB",
        "ALTER TABLE lifecycle ADD COLUMN is_paused INTEGER",
        # See ``lifecycle.purges``.
        """CREATE TABLE rule_purge (
            path TEXT NOT NULL, author BLOB NOT NULL, first INTEGER NOT NULL, last INTEGER NOT NULL,
            PRIMARY KEY (path, author)) WITHOUT ROWID""",
        "CREATE INDEX rule_purge_by_last ON rule_purge (last)",
        # MessagePack; NULL if claim and value are the only condition.
        "ALTER TABLE binding ADD COLUMN conditions BLOB",
        # lineage is JSON; see ``access.lineage``.
        "ALTER TABLE token ADD COLUMN lineage TEXT",
        "ALTER TABLE share ADD COLUMN lineage TEXT",
        "ALTER TABLE binding ADD COLUMN lineage TEXT",
        "ALTER TABLE token ADD COLUMN is_issuer INTEGER",
        # See ``access.dependents``. restriction is MessagePack. kind is 'temporary' or NULL.
        "ALTER TABLE token ADD COLUMN parent INTEGER",
        "ALTER TABLE token ADD COLUMN restriction BLOB",
        "CREATE INDEX token_by_parent ON token (parent, kind) WHERE parent IS NOT NULL",
        "CREATE INDEX temporary_by_expiry ON token (expires_at_ms, parent) WHERE kind = 'temporary'",
        # See ``access.users``. grants and details are MessagePack. policies are names with spaces between them, and
        # NULL unless the token is a user.
        "CREATE TABLE access_policy (name TEXT PRIMARY KEY, grants BLOB NOT NULL, document TEXT NOT NULL)",
        "ALTER TABLE token ADD COLUMN policies TEXT",
        "ALTER TABLE token ADD COLUMN is_disabled INTEGER",
        "ALTER TABLE token ADD COLUMN details BLOB",
        # See ``version_tables.copied_rows``.
        "CREATE TABLE copied_without_ids (path TEXT PRIMARY KEY, revision INTEGER NOT NULL) WITHOUT ROWID",
    ),
    # See ``access.access_policies``. It is MessagePack, or NULL if there are none.
    7: ("ALTER TABLE access_policy ADD COLUMN denials BLOB",),
    # See ``lifecycle.implicit_directories``.
    8: ("CREATE INDEX share_link_by_path ON share (path) WHERE digest IS NOT NULL",),
    9: (
        # See ``version_tables.read_holds``. The columns from inode to metadata are those of ``version``.
        """CREATE TABLE read_hold (
            id INTEGER PRIMARY KEY, path TEXT NOT NULL, revision INTEGER NOT NULL, inode INTEGER NOT NULL,
            rev_from INTEGER NOT NULL, size INTEGER NOT NULL, created_ms INTEGER NOT NULL, modified_ms INTEGER NOT NULL,
            content INTEGER NOT NULL, content_type TEXT, metadata BLOB)""",
        "CREATE UNIQUE INDEX read_hold_by_path ON read_hold (path, revision)",
        "CREATE INDEX read_hold_by_content ON read_hold (content, size)",
        # See ``version_tables.pruned_histories``.
        """CREATE TABLE pruned_history (
            id INTEGER PRIMARY KEY, bucket TEXT NOT NULL UNIQUE, until_ms INTEGER NOT NULL,
            pruned_ms INTEGER NOT NULL)""",
        # See ``tables.name_ends``. directory is the digest of the parent's path.
        """CREATE TABLE name_end (
            directory BLOB NOT NULL, name TEXT NOT NULL, kind INTEGER NOT NULL, revision INTEGER NOT NULL,
            PRIMARY KEY (directory, name, kind, revision)) WITHOUT ROWID""",
        "CREATE INDEX name_end_by_revision ON name_end (revision)",
        "ALTER TABLE pruning ADD COLUMN name_ends_after INTEGER NOT NULL DEFAULT 0",
        # The revisions at which the path of a reinstated version may have had others, or NULL.
        "ALTER TABLE locked_version ADD COLUMN gap_from INTEGER",
        "ALTER TABLE locked_version ADD COLUMN gap_to INTEGER",
    ),
    10: (
        # See ``tables.public_flags``.
        "ALTER TABLE meta ADD COLUMN names_end_flags_after INTEGER NOT NULL DEFAULT 0",
        # The path was a file when it was shared, so the share does not apply to a directory there.
        "ALTER TABLE share ADD COLUMN is_of_file INTEGER NOT NULL DEFAULT 0",
        # Where the readers with a hold see the directory, or NULL if there are none or that is unknown.
        "ALTER TABLE directory_gone ADD COLUMN path TEXT",
    ),
    11: (
        # Why the replicator keeps failing, or NULL.
        "ALTER TABLE lag ADD COLUMN interruption TEXT",
        # The temporary key that created a link, whose owner is that key's parent; see ``access.link_endings``.
        "ALTER TABLE share ADD COLUMN temporary_key INTEGER",
        # See ``tables.lasting_changes``.
        """CREATE TABLE lasting_change (
            number INTEGER PRIMARY KEY, author TEXT NOT NULL, revision INTEGER NOT NULL, time_ms INTEGER NOT NULL,
            kind TEXT NOT NULL, path TEXT NOT NULL, name TEXT NOT NULL, old TEXT, new TEXT)""",
        "CREATE INDEX lasting_change_by_author ON lasting_change (author, revision)",
        # See ``version_tables.name_ownership``.
        "ALTER TABLE below ADD COLUMN owned_since_ms INTEGER",
        # See ``tables.subtree_changes``.
        "ALTER TABLE below ADD COLUMN changed_revision INTEGER",
        "ALTER TABLE meta ADD COLUMN changes_known_after INTEGER NOT NULL DEFAULT 0",
    ),
}
"""Maps each format to the SQL that migrates the previous format to it, run in one transaction at the switch."""
