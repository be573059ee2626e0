"""The rules of formats 1 to 9, as differences from the next format. ``state.rules`` explains each field.

They are frozen: a log entry of such a format must have the result that its release gave it.
"""

import re
from collections.abc import Mapping
from typing import Final

from raftfs import limits

RULES_BEFORE: Final[Mapping[int, Mapping[str, object]]] = {
    4: {
        "metadata_leave_contents": False,
        "events_min": 0,
    },
    5: {
        "timelines_max": 0,
        "author_characters_max": 0,
        "authorship_pass_runs_min": 0,
        "undo_replication_lag_ms_max": 0,
        "locked_entry_cost_copies": 0,
        "locked_directories_max": 0,
        "retain_until_ms_max": 0,
        "steady_advance_ms_max": 0,
        "locked_snapshots_max": 0,
        "scheduled_snapshots_max": 0,
        "snapshot_lock_s_max": 0,
    },
    6: {
        "grants_have_actions": False,
        "binding_conditions_max": 0,
        "tokens_pruned_max": 0,
        "ancestors_max": 0,
        "dependent_keys_per_parent_max": 0,
        "temporary_keys_max": 0,
        "temporary_key_s_max": 0,
        "access_policies_max": 0,
        "user_policies_max": 0,
        "account_text_bytes_max": 0,
        "history_policies_max": 0,
        "policy_versions_max": 0,
        "keeping_rows_per_command": 0,
        "keeping_rows_per_prune": 0,
        "kept_lock_recheck_ms": 0,
        "withheld_ms_min": 0,
        "forget_revisions_max": limits.TRANSACTION_OPERATIONS_MAX,
        "searched_rows_max": 0,
        "rewind_rows_max": 0,
        "scanned_names_max": 0,
        "merged_chunks_max": 0,
        "lock_scan_rows_max": 0,
        "keeping_passed_rows": 0,
        "lifecycle_dated_revisions_max": 0,
        "recovery_revision_gap": 0,
        "recovery_term_gap": 0,
        "recovery_time_ms_max": 0,
    },
    7: {
        "policies_have_wildcards": False,
        "token_name": re.compile(r"[A-Za-z0-9][A-Za-z0-9._@-]{0,62}"),
    },
    8: {
        "key_step_cost_rows": 0,
        "key_components_max": 0,
        "inline_bytes_max": limits.INLINE_BYTES_MAX,
    },
    9: {
        "former_files_searched_max": 0,
        "pruned_histories_max": 0,
    },
}
"""Maps a format to the rules that it changed, with their previous values."""

SETTINGS_ADDED_IN: Final[Mapping[int, tuple[str, ...]]] = {
    5: ("snapshot_every_s", "snapshot_keep_s", "snapshot_locked", "retention_days_max", "session_s", "personal_key_s"),
    6: ("ignore_public_acls", "allow_anonymous_writes"),
    8: ("encrypted_storage",),
}
