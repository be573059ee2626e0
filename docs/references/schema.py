"""The schema of the state database in the newest data format, and the invariants that its tables declare."""

import sqlite3
from contextlib import closing
from types import ModuleType

from docs.references.markdown import join, table
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.server.state.storage.schema import create_schema

SECTIONS = {
    "The tree": {
        "dirent": "The live names: each binds a name in a directory to an inode.",
        "dirent_past": "The names that have ended; `gone` marks one whose inode was deleted with it.",
        "version": "The last version of each live inode; `content` is NULL for a directory.",
        "version_past": "The ordinary history: the versions that have ended, until they are pruned.",
        "directory_gone": "The pruned directories that still have live rows below them.",
        "below": "Each directory's files and bytes, its last change of names, and since when it has its owner.",
        "quota": "The limits of each directory that has a quota.",
    },
    "Contents": {
        "content": "The inline bytes with which a content begins, or their location in a pack.",
        "content_appended": "The inline bytes that were appended to a content.",
        "content_chunk": "The chunks of each content or upload, by offset.",
        "content_share": "The number of references to a content beyond the first.",
        "content_freed": "The unreferenced contents, uploads and patch series whose pieces are still to be deleted.",
        "chunk": "Each referenced chunk with its reference count, numbered for backfill.",
        "series": "The base and the totals of each series of patches.",
        "patch": "The byte range of each patch, and the content that has its bytes.",
        "patched": "The contents that consist of a series up to one of its patches.",
        "upload": "The unfinished uploads; the id is that of the content which they become.",
        "placement": "The assignment of chunks to members; without a row, every member stores all of them.",
        "pack": "The committed, synced and live bytes of this node's packs, which differ between nodes.",
    },
    "Retained and hidden versions": {
        "history_policy": "For how long each directory keeps old versions, and when a bucket was last deleted.",
        "kept_version": "The noncurrent versions and delete markers that a policy keeps, or an import has inserted.",
        "kept_below": "The number and size of the kept versions below each path.",
        "keeping_job": "The directories whose ended versions are still to be kept, with the progress of each.",
        "lock_configuration": "The directories with object lock, and their default retention.",
        "locked_version": "The versions under object lock, each with its retention and legal hold.",
        "withheld_version": "The versions that a standby hides until they are due, because its source deleted them.",
        "withheld_total": "The number and size of the withheld versions.",
        "forgotten": "The versions and deletions that the history of a path must omit.",
        "marker_id": "The version ID of the delete markers that each revision created.",
        "snapshot": "The named revisions that pruning spares, including the read holds of directories.",
        "read_hold": "The files that slow readers still need.",
    },
    "Revisions and time": {
        "meta": "The applied log position, the state hash, the state's time and the counters.",
        "jump": "The first and last revision of each command that used several.",
        "event": "The changes of each recent command, for watches, replication and undo.",
        "version_change": "The paths whose versions have changed without an event.",
        "name_end": "When each path was unlinked, so that searches of its history skip former directories.",
        "removal": "The path that each revision deleted, or whose directory it replaced, for listing the trash.",
        "minute": "The revision at the start of each minute in which the tree changed.",
        "timeline": "The first revision and the ID of each timeline.",
        "authorship": "The author of each run of consecutive revisions.",
        "clock_rewind": "The progress of correcting timestamps after the state's time was set back.",
    },
    "Deleting old data": {
        "pruned_history": "The buckets whose history was pruned for space, and up to which time.",
        "pruning": "The oldest readable and the oldest complete revision, and the cursors of pruning.",
        "authorship_pruning": "The progress of deleting authors that nothing refers to.",
        "lifecycle": "The lifecycle rules of each directory, and the schedule of its passes.",
        "lifecycle_hour": "The time of about one revision per hour, to date moves for lifecycle rules.",
        "lifecycle_step": "The intervals that the cluster time skipped, which count towards no age.",
        "lasting_change": "Who has changed the configuration or permanently deleted versions, which an undo reports.",
        "rule_purge": "Whose lifecycle rules have deleted old versions in each directory.",
        "erasure_queue": "The forgotten versions that await secure erasure.",
        "erasure": "The log indexes of the last request for erasure and of the last erasure seal.",
        "content_truncated": "The contents that erasure has shortened, which must not grow again.",
    },
    "Access": {
        "token": "Access tokens, users, sessions, personal keys and dependent keys; ids are never reused.",
        "s3_key": "The secret with which S3 clients sign requests as a token.",
        "access_policy": "The named access policies that can be attached to users.",
        "binding": "The grants that follow from the claims of an identity provider.",
        "share": "Share links, public paths and bucket policies.",
        "owner": "The token that created each lease, share, token, quota and snapshot, and its account.",
        "cors_origin": "The CORS origins of the HTTP API, and the default ones of S3 gateways.",
    },
    "Coordination": {
        "outcome": "The result of each recent command that had an idempotency key.",
        "lease": "The leases by name; their fencing tokens are never reused.",
        "lock": "The advisory file locks, each of which ends with its lease.",
        "delegation": "The files whose locks one lease manages locally.",
    },
    "The cluster and its standbys": {
        "membership": "The last membership configuration, which the state machine does not interpret.",
        "cluster_identity": "The permanent identity of the cluster.",
        "setting": "The cluster settings that differ from their defaults.",
        "backup": "The last reported backup for each destination.",
        "marker": "The standby marker: the source, the replicated paths and the revision reached.",
        "replication_progress": "The progress of comparing old versions, which only replicators interpret.",
        "copied": "The snapshots and tokens that replicators have created on this standby.",
        "copied_without_ids": "Up to which revision a standby received versions before it stored version IDs.",
        "failed_path": "The paths that replicators have skipped, with the reason.",
        "lag": "The last lag report of each replicator.",
    },
}


def render_schema(sections: dict[str, dict[str, str]] = SECTIONS) -> str:
    """Raises ValueError unless ``sections`` has a sentence for exactly the tables of the newest format."""
    with closing(sqlite3.connect(":memory:")) as db:
        create_schema(db, FORMAT_VERSION)
        query = "SELECT name FROM sqlite_master WHERE type = 'table' AND name != 'sqlite_sequence'"
        existing = {name for (name,) in db.execute(query)}
        described = {name for sentences in sections.values() for name in sentences}
        if existing != described:
            raise ValueError(f"SECTIONS needs one sentence for each table: see {sorted(existing ^ described)}")
        parts = [f"Data format {FORMAT_VERSION} has {len(existing)} tables."]
        for title, sentences in sections.items():
            rows = [
                (f"`{name}`", sentence, _render_columns(db, name), _render_indexes(db, name))
                for name, sentence in sentences.items()
            ]
            parts += [f"## {title}", table(("table", "rows", "columns", "indexes"), rows)]
    return join(*parts)


def _render_columns(db: sqlite3.Connection, name: str) -> str:
    columns = []
    for _, column, kind, is_required, _, key_position in db.execute(f"PRAGMA table_info({name})"):
        text = f"`{column}`" if kind == "INTEGER" else f"`{column}` {kind.lower()}"
        if key_position:
            columns.append(f"**{text}**")
        else:
            columns.append(text if is_required else f"{text}?")
    return ", ".join(columns)


def _render_indexes(db: sqlite3.Connection, name: str) -> str:
    """Omit a primary key of one column, whose order needs no explanation."""
    indexes = []
    for _, index, is_unique, origin, is_partial in db.execute(f"PRAGMA index_list({name})").fetchall():
        columns = [column for _, _, column in db.execute(f"PRAGMA index_info({index})")]
        text = f"`({', '.join(columns)})`"
        if is_partial:
            (sql,) = db.execute("SELECT sql FROM sqlite_master WHERE name = ?", (index,)).fetchone()
            text += f" where `{sql.partition(' WHERE ')[2]}`"
        if origin != "pk":
            indexes.append(f"unique {text}" if is_unique else text)
        elif len(columns) > 1:
            indexes.append(f"key {text}")
    return "; ".join(sorted(indexes, key=lambda text: (not text.startswith("key"), text)))


def render_invariants(*modules: ModuleType) -> str:
    return "\n".join(f"- {statement}" for module in modules for statement in module.INVARIANTS)
