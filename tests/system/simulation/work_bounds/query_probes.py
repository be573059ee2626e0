"""The queries that a node may run on its event loop, each with arguments that ``large_state`` makes expensive. All
other queries belong in a reader thread."""

from collections.abc import Callable
from typing import Any

from raftfs.common.revisions import StoreRevision
from raftfs.server.service.visible_past import load_name_owner
from raftfs.server.state import Reader
from raftfs.server.state.access.access_policies import find_access_policy
from raftfs.server.state.access.token_use import load_token_uses
from raftfs.server.state.access.tokens import find_token, is_token_valid, load_expiry_ms
from raftfs.server.state.chunks.uploads import (
    find_upload,
    load_last_activity_ms,
    load_last_upload_chunks,
    load_upload,
    load_upload_chunks,
)
from raftfs.server.state.commands import Person, ReadHold
from raftfs.server.state.erasure.batches import load_erasure_log_indexes
from raftfs.server.state.files.backup_reports import load_backup_reports
from raftfs.server.state.files.quotas import load_quota
from raftfs.server.state.files.snapshots import load_snapshots
from raftfs.server.state.history.holding import find_entry_of_hold, is_readable_without_holds
from raftfs.server.state.lifecycle.table import list_due_passes, load_lifecycle, longest_overdue_ms
from raftfs.server.state.locking.leases import find_lease
from raftfs.server.state.queries.kept_paths import has_lasting_kept_rows, may_have_versions
from raftfs.server.state.reads.access import (
    is_share_valid,
    read_bindings,
    read_cors_origins,
    read_personal_tokens,
    read_public_shares,
    read_public_shares_below,
    read_public_shares_of,
    read_s3_secret,
    read_share,
    read_shares_of_token,
)
from raftfs.server.state.reads.chunks import is_chunk_referenced, last_chunk_seq
from raftfs.server.state.reads.contents import read_chunk_digests
from raftfs.server.state.reads.entries import (
    open_version,
    read_names_revision,
    read_object_lock,
    require_unambiguous,
    stat_path,
)
from raftfs.server.state.reads.history import list_events, list_path_history, read_kept_usage
from raftfs.server.state.reads.housekeeping import (
    has_expired_uploads,
    has_quotas,
    has_uploads,
    needs_pruning,
    read_cluster_settings,
    read_snapshot_overdue_ms,
)
from raftfs.server.state.reads.locks import read_delegation, read_delegations, read_file_locks
from raftfs.server.state.reads.position import read_cluster_identity, read_timeline_id_at, require_on_timeline
from raftfs.server.state.reads.standby import (
    is_standby_read_only,
    is_visible_revision_pinned,
    read_failed_paths,
    read_lag_reports,
    read_replicated_objects,
    read_standby_marker,
)
from raftfs.server.state.reads.suspensions import read_flag_suspension, read_share_suspension
from raftfs.server.state.tables.authorship import load_authors
from raftfs.server.state.tables.contents import has_unreferenced_contents
from raftfs.server.state.tables.idempotency import load_stored_result
from raftfs.server.state.tables.namespace import ancestors_revision
from raftfs.server.state.tables.patches import find_patched, find_unpatched_chunks, read_content
from raftfs.server.state.tables.settings import is_storage_declared_encrypted
from raftfs.server.state.tables.steady_time import is_anything_locked
from raftfs.server.state.version_tables.history_policies import find_history_policy, list_history_policies_in
from raftfs.server.state.version_tables.locked_versions import find_object_lock_configuration
from raftfs.server.state.version_tables.pruned_histories import load_pruned_histories
from raftfs.server.state.version_tables.read_holds import load_read_holds, supports_holds_of_paths
from tests.system.simulation.work_bounds.large_state import CHUNK_BYTES, digest, lease
from tests.system.simulation.work_bounds.metered_store import MeteredStore

Query = Callable[..., object]
"""A method of ``Reader``, or a function for ``Reader.run_query``."""


def probe_queries(store: MeteredStore) -> None:
    for query, *arguments in _file_queries(store) + _other_queries(store):
        name = query.__name__
        if getattr(Reader, name, None) is query:
            store.query(name, lambda reader: query(reader, *arguments))  # noqa: B023 - it is called at once
        else:
            store.query(name, lambda reader: reader.run_query(query, *arguments))  # noqa: B023
    store.query("find_token", lambda reader: reader.run_query(find_token, digest=digest(1)))
    store.query("read_share", lambda reader: reader.run_query(read_share, name="000001"))
    share = store.reader.run_query(read_share, name="000001")
    assert share is not None
    store.query("share_suspension", lambda reader: reader.run_query(read_share_suspension, share, "/wide", True))
    person = Person("sso", "000001")
    store.query(
        "read_personal_tokens",
        lambda reader: reader.run_query(read_personal_tokens, person, store.now_ms, is_session=True),
    )


def _file_queries(store: MeteredStore) -> list[tuple[Query, *tuple[Any, ...]]]:
    revision = store.reader.revision()
    version = store.reader.run_query(open_version, "/chunks")
    upload = store.reader.run_query(find_upload, "large")
    assert version is not None
    assert upload is not None
    middle = store.size // 2 * CHUNK_BYTES
    old_versions = [
        (query, path, StoreRevision(store.reader.run_query(list_path_history, path, limit=2).entries[1].at))
        for query in (stat_path, open_version, require_unambiguous)
        for path in ("/hot", "/again", "/bucket/hot", "/bucket/marked", "/locked/hot")
    ]
    return [
        *old_versions,
        (read_object_lock, store.stat("/locked/hot")),
        (read_names_revision, store.stat("/bucket").inode),
        (read_content, version.content, middle, middle + 1),
        (read_chunk_digests, version.content, middle, middle + 1),
        (find_unpatched_chunks, version.content, 0, version.stat.size, 10),
        (find_patched, version.content),
        (load_upload, upload.id),
        (load_last_activity_ms, [upload.id]),
        (load_name_owner, "/bucket", None),
        (find_upload, "large"),
        (load_upload_chunks, upload.id, middle, middle + 1),
        (load_last_upload_chunks, upload.id, 0, upload.offset, 30),
        (list_events, revision - 1),
        (read_timeline_id_at, revision),
        (require_on_timeline, revision, None),
        (load_stored_result, "00000001"),
        (ancestors_revision, "/bucket/hot"),
        (load_quota, "/wide"),
        (load_pruned_histories, "/"),
        (find_entry_of_hold, ReadHold("/bucket/hot", revision)),
        (is_readable_without_holds, ReadHold("/bucket/hot", revision)),
        (read_kept_usage, "/bucket"),
        (find_history_policy, "/bucket/hot"),
        (list_history_policies_in, "/bucket"),
        (has_lasting_kept_rows, "/bucket", store.now_ms),
        (may_have_versions, "/bucket/jobs/unused"),
        (find_object_lock_configuration, "/locked/hot"),
        (is_chunk_referenced, digest(1)),
        (read_flag_suspension, "/bucket/hot"),
        (load_authors, [revision]),
        (load_lifecycle, "/b000000"),
    ]


def _other_queries(store: MeteredStore) -> list[tuple[Query, *tuple[Any, ...]]]:
    now_ms = store.now_ms
    without_arguments = (
        Reader.applied_position,
        is_standby_read_only,
        read_bindings,
        Reader.clock_ms,
        read_cluster_identity,
        read_cors_origins,
        load_erasure_log_indexes,
        read_failed_paths,
        has_quotas,
        is_anything_locked,
        is_visible_revision_pinned,
        read_lag_reports,
        last_chunk_seq,
        Reader.newest_revision,
        Reader.placement,
        load_read_holds,
        read_replicated_objects,
        Reader.revision,
        read_cluster_settings,
        load_snapshots,
        read_standby_marker,
        load_backup_reports,
        has_unreferenced_contents,
        is_storage_declared_encrypted,
        supports_holds_of_paths,
    )
    return [
        *((query,) for query in without_arguments),
        (needs_pruning, now_ms),
        (has_uploads,),
        (has_expired_uploads, now_ms),
        (read_snapshot_overdue_ms, now_ms),
        (is_token_valid, 1, now_ms),
        (load_expiry_ms, 1),
        (read_s3_secret, "000001"),
        (find_access_policy, "000001"),
        (is_share_valid, store.reader.run_query(read_share, name="000001"), now_ms),
        (read_public_shares, "/wide/000001", now_ms),
        (read_public_shares_of, "/wide/000001", now_ms),
        (read_public_shares_below, "/wide", now_ms),
        (read_shares_of_token, "000001"),
        (find_lease, "000001", now_ms),
        (read_file_locks, "/hot", now_ms),
        (read_delegation, "/hot", now_ms),
        (read_delegations, lease(store), now_ms),
        (load_token_uses, [1]),
        (list_due_passes, now_ms + 10**6, 10),
        (longest_overdue_ms, now_ms + 10**6),
    ]
