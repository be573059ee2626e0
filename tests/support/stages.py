"""Assigns tests to stages (tests/README.md): by their path, and by splitting long parameter lists."""

from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest

from tests.support.repository import ROOT

# Directories, files and test functions below tests/. The longest match decides, and a test without a match is quick.
# A test that is marked `cluster` or `deep` in its own file runs in that stage, unless this table names a later one.
STAGES = {
    "quick": (
        # The essential tests of the layers below, so that `make test` fails if one of them is broken.
        "client/api/test_calls.py",
        "client/api/test_transactions.py",
        "client/blocking/test_blocking.py::test_both_clients_have_the_same_calls",
        "client/http/test_retry.py",
        "client/test_unwinding.py",
        "copying/backup/test_create.py",
        "copying/backup/test_restore.py::test_restore_into_an_empty_cluster_reproduces_the_tree_and_is_idempotent",
        "fsspec/test_private_names.py",
        "interfaces/s3/auth/test_signature.py",
        "interfaces/s3/operations/test_listing.py",
        "interfaces/s3/operations/test_objects.py",
        "interfaces/webdav/test_files.py",
        "server/service/chunk_replication/test_write_quorum.py",
        "server/service/files/test_transactions.py",
        "server/state/test_model.py::test_long_random_history_matches_the_reference_model",
        "system/simulation/test_simulation.py::test_quick_seeds_violate_no_guarantee",
    ),
    "integration": (
        "client/",
        "copying/backup/",
        "copying/portable/",
        "interfaces/s3/",
        "interfaces/webdav/",
        "server/api/cluster/",
        "server/frontend/",
        "server/offline/",
        "server/service/",
        # Too slow for `make test`.
        "cli/terminal/test_help_topics.py",
        "common/disk/test_mapped_writes.py",
        "common/disk/test_space_reserve.py",
        "common/http/test_aiohttp_private_names.py",
        "deploy/test_package_help.py",
        "docs/test_code_references.py",
        "docs/test_command_lines.py",
        "docs/test_printed_links.py",
        "repository/test_import_rules.py",
        "repository/test_python_builds.py",
        "server/api/files/test_slow_downloads.py",
        "server/api/files/test_thumbnails.py",
        "server/api/files/test_undo.py::test_random_changes_are_undone_despite_an_interruption",
        "server/api/files/test_undo.py::test_random_changes_of_others_in_between_are_kept",
        "server/api/files/test_zero_copy.py",
        "server/api/files/test_zip_readers.py",
        "server/api/protocol/test_ranges.py::test_arbitrary_range_header_is_rejected_or_stays_in_bounds",
        "server/api/test_body_memory.py",
        "server/api/test_event_loop_queries.py",
        "server/api/test_fast_path.py",
        "server/api/test_fast_path_reads.py",
        "server/api/test_openapi_acceptance.py",
        "server/api/test_write_frames.py",
        "server/consensus/core/test_membership_schedules.py",
        "server/consensus/core/test_random_schedules.py::test_guarantees_hold_in_every_schedule_with_five_nodes",
        "server/consensus/recovery/test_rejoin.py::test_guarantees_hold_while_corrupt_members_rejoin",
        "server/consensus/recovery/test_rejoin.py::test_two_corrupt_members_of_five_rejoin",
        "server/state/access/test_sessions_model.py",
        "server/state/erasure/test_wiping.py::test_writes_and_repacking_can_interleave_with_every_wipe_step",
        "server/state/history/test_expendable.py::test_random_pruning_changes_no_read_except_in_the_bucket_s_past",
        "server/state/history/test_history.py::test_pruning_returns_space_to_the_disk",
        "server/state/history/test_history.py::test_removing_a_tree_is_cheap_and_each_prune_step_is_bounded",
        "server/state/history/test_resumed_searches.py",
        "server/state/object_lock/test_random_commands.py",
        "server/state/queries/test_key_order.py::test_key_listing_of_a_random_tree_matches_sorted_keys",
        "server/state/queries/test_long_lists.py",
        "server/state/storage/test_packs.py::test_node_with_packs_has_the_same_state_as_a_node_without",
        "server/state/storage/test_page_checksums.py",
        "server/state/storage/test_page_verifier.py",
        "server/state/storage/test_space_reclamation.py",
        "server/state/test_concurrent_readers.py",
        "server/state/test_format_stability.py::test_recorded_format_1_log_reproduces_its_hash_and_rows",
        "server/state/test_format_stability.py::test_recorded_format_3_log_reproduces_its_hash_and_rows",
        "server/state/test_format_stability.py::test_recorded_format_4_log_reproduces_its_hash_and_rows",
        "server/state/test_format_stability.py::test_recorded_format_5_log_reproduces_its_hash_and_rows",
        "server/state/test_format_stability.py::test_recorded_format_6_log_reproduces_its_hash_and_rows",
        "server/state/test_format_stability.py::test_recorded_format_7_log_reproduces_its_hash_and_rows",
        "server/state/test_format_stability.py::test_recorded_format_8_log_reproduces_its_hash_and_rows",
        "server/state/test_format_stability.py::test_recorded_format_9_log_reproduces_its_hash_and_rows",
        "server/state/test_format_stability.py::test_recorded_format_10_log_reproduces_its_hash_and_rows",
        "server/state/test_lifecycle_candidates.py",
        "server/state/test_machine.py::test_batching_of_commands_does_not_change_the_state",
        "server/state/test_machine.py::test_killed_process_recovers_a_prefix_of_the_log_and_catches_up",
        "server/state/test_machine.py::test_separate_processes_compute_the_same_state",
        "server/state/test_model.py",
        "server/state/test_shared_transactions.py",
        "server/state/test_space_usage.py",
        "server/state/test_standby_random.py",
        "server/state/test_table_growth.py",
        "server/state/versioning/test_export_during_keeping.py",
        "server/state/versioning/test_large_bucket.py",
        "server/state/versioning/test_random_commands.py",
        "server/test_data_directory_owner.py",
        "server/test_unmounted_learner.py",
        "system/fuzz/test_fuzz.py",
        "system/fuzz/test_properties.py",
        "system/simulation/",
        "system/smoke/test_large_files.py",
    ),
    "cluster": (
        "copying/replication/",
        "django/",
        "embedded/",
        "fsspec/",
        "interfaces/mount/",
        "server/dashboard/",
        "system/api_clients/",
        "system/client_faults/",
        "system/corruption/",
        "system/disks/",
        "system/faults/",
        "system/hosts/",
        "system/install/",
        "system/operations/",
        "system/retention/",
        "system/security/",
        "system/smoke/test_mount.py",
        "system/tls/",
        "system/upgrades/",
        # What every CI run keeps of the files below.
        "cli/process/test_systemd.py::test_node_reports_readiness_leadership_watchdog_pings_and_shutdown",
        "copying/replication/test_advice.py::test_every_advice_has_a_scenario",
        "interfaces/mount/content/test_unsaved_recovery.py::test_copies_of_release_0_4_0",
        "interfaces/mount/content/test_unsaved_recovery.py::test_writes_truncation_and_holes_are_saved",
        "interfaces/mount/test_faults.py::test_synced_files_survive_a_crash_of_the_mount_and_the_cluster",
        "interfaces/mount/test_faults.py::test_writes_outside_the_token_scope_are_rejected",
        "system/install/test_client_package.py::test_import_contract_protects_the_packages_that_are_left_out",
        "system/install/test_client_package.py::test_requirements_are_those_of_the_full_package",
    ),
    # Slow variations of tests that stay in the other stages. Whole files save the most, as each starts its own servers.
    "deep": (
        "cli/arguments/test_completion.py",
        "cli/arguments/test_empty_components.py",
        "cli/arguments/test_remote_spellings.py",
        "cli/arguments/test_revisions.py",
        "cli/arguments/test_verbs.py",
        "cli/commands/admin/test_bench.py",
        "cli/commands/admin/test_connections.py",
        "cli/commands/admin/test_cors.py",
        "cli/commands/admin/test_doctor_transfers.py",
        "cli/commands/admin/test_login.py",
        "cli/commands/admin/test_placement.py",
        "cli/commands/admin/test_token_revoke.py",
        "cli/commands/files/test_inspect_and_edit.py",
        "cli/commands/files/test_leases.py",
        "cli/commands/files/test_pruned_files.py",
        "cli/commands/files/test_retention.py",
        "cli/commands/files/test_lifecycle.py",
        "cli/commands/files/test_share.py",
        "cli/commands/servers/test_dev.py",
        "cli/commands/servers/test_mount.py",
        "cli/kubernetes/test_jobs.py",
        "cli/kubernetes/test_witness.py",
        "cli/process/test_systemd.py",
        "cli/process/test_termination.py",
        "cli/process/test_workers.py",
        "cli/terminal/test_error_messages.py::test_user_error_is_reported_in_one_line_with_a_hint",
        "cli/test_dispatch.py::test_full_or_closed_stdout_gives_the_right_exit_code",
        "client/blocking/test_sources.py::test_blocking_calls",
        "client/http/test_wrong_ports.py::test_only_a_call_without_a_timeout_or_an_earlier_response_gives_up",
        "common/http/test_admission_model.py",
        "compatibility/test_client_api.py::test_dir_and_jedi_offer_only_file_methods_and_namespaces",
        "compatibility/test_client_api.py::test_type_checkers_accept_correct_programs_and_reject_mistakes",
        "copying/replication/test_advice.py",
        "copying/replication/test_authors.py",
        "copying/replication/test_cluster_settings.py",
        "copying/replication/test_complete_standby.py",
        "copying/replication/test_failback_buckets.py",
        "copying/replication/test_protection.py::test_own_object_lock_of_the_standby_does_not_stall_random_changes",
        "copying/replication/test_providers.py",
        "copying/replication/test_reconfiguration.py",
        "copying/replication/test_skipped_files.py",
        "copying/replication/test_source_identity.py",
        "copying/replication/test_standby_clients.py",
        "copying/replication/test_version_histories.py",
        "copying/replication/test_withheld_restore.py",
        "deploy/test_inventories.py::test_concurrent_run_waits_for_the_lock_and_reports_it",
        "deploy/test_prometheus.py::test_each_alert_fires_on_its_condition_and_none_on_a_healthy_cluster",
        "deploy/test_variable_types.py",
        "docs/test_documents.py::test_wrong_example_is_detected_against_a_real_cluster",
        "docs/test_example_programs.py::test_job_queue",
        "docs/test_example_programs.py::test_leader_election",
        "docs/test_example_programs.py::test_web_service",
        "docs/test_example_types.py::test_all_python_examples_pass_strict_type_checking",
        "docs/test_mount_page.py",
        "docs/test_production_page.py::test_command_of_the_unit_reports_readiness_reloads_and_stops",
        "embedded/test_application.py",
        "fsspec/test_open_files.py::test_random_operations",
        "helm/test_backup.py::test_job_prunes_only_after_it_has_verified",
        "interfaces/csi/node/test_default_owner.py",
        "interfaces/csi/node/test_existing_directories.py",
        "interfaces/csi/node/test_limits.py::test_a_volume_that_exceeds_its_limits_harms_no_other",
        "interfaces/csi/node/test_plugin.py::test_every_call_can_be_repeated_also_concurrently_and_after_a_crash",
        "interfaces/mount/cache/test_kernel_cache.py",
        "interfaces/mount/cache/test_moved_out_of_subtree.py",
        "interfaces/mount/cache/test_rollback_detection.py::test_a_mount_neither_reads_nor_writes_after_a_rollback",
        "interfaces/mount/cache/test_staleness_bounds.py::test_killed_mount_exits_while_an_expiry_waits_for_a_lock",
        "interfaces/mount/content/test_background_saves.py",
        "interfaces/mount/content/test_budget.py",
        "interfaces/mount/content/test_history_of_saves.py",
        "interfaces/mount/content/test_memory.py",
        "interfaces/mount/content/test_reads.py::test_blocks_resume_on_another_node",
        "interfaces/mount/content/test_reads.py::test_random_reads_fetch_little_until_caching_the_file_pays_off",
        "interfaces/mount/content/test_reads.py::test_readahead_grows_while_half_of_the_cache_is_free",
        "interfaces/mount/content/test_unsaved_recovery.py",
        "interfaces/mount/disk_cache/test_reads.py",
        "interfaces/mount/handlers/test_directory_times.py",
        "interfaces/mount/handlers/test_hard_links.py",
        "interfaces/mount/handlers/test_renamed_directories.py",
        "interfaces/mount/test_faults.py",
        "interfaces/mount/test_invalid_responses.py",
        "interfaces/mount/test_network_partition.py",
        "interfaces/mount/test_programs.py::test_large_preallocated_file_is_written_sequentially",
        "interfaces/mount/test_programs.py::test_large_unlinked_file_stays_readable",
        "interfaces/mount/test_programs.py::test_sparse_file_of_several_gigabytes_is_saved",
        "interfaces/mount/test_remount.py",
        "interfaces/s3/operations/test_object_versions_cluster.py",
        "interfaces/s3/test_health.py::test_readiness_needs_a_quorum",
        "interfaces/s3/test_leader_failures.py",
        "interfaces/s3/test_sts.py::test_boto3_exchanges_a_real_provider_s_token_by_itself",
        "interfaces/s3/test_worker_state.py",
        "interfaces/webdav/test_clients.py::test_large_file_is_streamed_in_bounded_memory",
        "interfaces/webdav/test_clients.py::test_puts_survive_leader_failures_without_client_retries",
        "repository/test_rotation.py::test_every_deep_case_is_in_exactly_one_slice_unless_it_is_excluded",
        "server/api/test_gateway_heartbeats.py::test_node_stays_reachable_after_huge_byte_counts",
        "server/dashboard/test_admin.py",
        "server/dashboard/test_amounts.py",
        "server/dashboard/test_buckets.py",
        "server/dashboard/test_changes.py",
        "server/dashboard/test_dashboard.py::test_upload_survives_the_loss_of_the_leader",
        "server/dashboard/test_editing.py",
        "server/dashboard/test_file_formats.py",
        "server/dashboard/test_file_list.py",
        "server/dashboard/test_grid.py",
        "server/dashboard/test_history.py",
        "server/dashboard/test_lifecycle.py",
        "server/dashboard/test_operations.py",
        "server/dashboard/test_share_links.py",
        "server/dashboard/test_undo.py",
        "server/dashboard/test_uploads.py",
        "server/dashboard/test_users.py",
        "server/dashboard/test_viewer.py",
        "server/frontend/test_worker_state.py::test_every_worker_serves_metrics_while_no_node_responds",
        "server/service/placement/test_draining.py::test_writes_during_rebalancing_and_removal_are_not_lost",
        "server/state/locking/test_leases.py::test_a_planted_bug_is_found",
        "server/state/storage/test_page_checksums.py::test_corruption_is_detected_or_harmless",
        "server/state/storage/test_patches.py::test_random_changes_match_a_byte_string_model",
        "server/state/test_model.py::test_lifecycle_rules_and_keys_match_the_reference_model",
        "system/api_clients/test_generated.py::test_typescript_client",
        "system/corruption/test_processes.py",
        "system/corruption/test_rejoin.py",
        "system/corruption/test_scrub.py",
        "system/faults/test_abandoned_uploads.py",
        "system/faults/test_admission.py",
        "system/faults/test_crashes.py",
        "system/faults/test_expendable_history.py",
        "system/faults/test_frozen_servers.py",
        "system/faults/test_full_disk_advice.py",
        "system/faults/test_interrupted_uploads.py",
        "system/faults/test_lease_availability.py",
        "system/faults/test_lease_queues.py",
        "system/faults/test_linearizability.py",
        "system/faults/test_misbehaving_clients.py",
        "system/faults/test_overload.py",
        "system/faults/test_relay.py",
        "system/faults/test_rollback.py",
        "system/faults/test_slow_network.py",
        "system/faults/test_storage_faults.py",
        "system/faults/test_write_ledger.py::test_ledger_detects_a_lost_and_an_altered_file_in_a_real_cluster",
        "system/faults/test_written_files.py",
        "system/hosts/test_hosts.py::test_celery_prefork_pool",
        "system/hosts/test_hosts.py::test_pyinstaller_executable",
        "system/install/test_client_package.py",
        "system/install/test_make_run.py",
        "system/interfaces/test_checker.py::test_basic_operations_match_the_model_under_each_kind_of_fault",
        "system/operations/test_erasure.py",
        "system/operations/test_graceful_shutdown.py",
        "system/operations/test_haproxy.py",
        "system/operations/test_history_retention.py",
        "system/operations/test_placement.py",
        "system/operations/test_reverse_proxy.py::test_dashboard_works_under_a_path_prefix",
        "system/operations/test_state_transfer.py",
        "system/recovery/test_acceptance.py::test_applications_continue_after_an_import_from_minio",
        "system/recovery/test_bucket_restore.py::test_buckets_come_back_complete",
        "system/recovery/test_deletions.py",
        "system/recovery/test_failback.py::test_a_directory_is_a_bucket_if_either_site_created_or_wrote_it_through_s3",
        "system/recovery/test_failback.py::test_a_partly_replicated_wipe_stays_undone",
        "system/recovery/test_failback.py::test_delta_tables_keep_their_rows",
        "system/recovery/test_off_site.py",
        "system/recovery/test_random_buckets.py",
        "system/s3_clients/test_import_removed_keys.py::test_expired_service_account_counts_as_removed",
        "system/s3_clients/test_import_removed_keys.py::test_interrupted_import_and_keys_without_a_record",
        "system/s3_clients/test_import_stores.py::test_command_finds_the_region_of_garage",
        "system/s3_clients/test_key_ids.py",
        "system/s3_clients/test_mc_commands.py::test_results_are_the_same_as_on_minio",
        "system/s3_clients/test_minio_policies.py",
        "system/s3_clients/test_minio_setup.py",
        "system/s3_clients/test_policy_combinations.py::test_generated_policies_never_allow_more_than_on_minio",
        "system/s3_clients/test_public_policies.py",
        "system/s3_clients/test_root_key.py",
        "system/simulation/test_retention.py::test_every_command_and_optional_field_is_accepted_while_versions_are_retained",
        "system/simulation/test_simulation.py::test_pending_read_completes_when_all_other_members_are_removed",
        "system/simulation/test_work_bounds.py::test_work_does_not_grow_with_the_state",
        "system/tls/test_outgoing.py",
        "testing/test_cluster.py",
        "testing/test_plugin.py::test_plugin_fixtures_work_in_an_external_suite",
    ),
}
_STAGE_BY_PATH = {f"tests/{path}": stage for stage, paths in STAGES.items() for path in paths}

STAGE_BY_SELECTION = {  # the arguments of `pytest -m` in the Makefile
    "not cluster and not integration and not deep": "quick",
    "integration and not cluster and not deep": "integration",
    "cluster and not deep": "cluster",
}


def stage_of(node_id: str) -> str:
    """Return the stage that ``STAGES`` gives to a test or a file."""
    longest = max(filter(node_id.startswith, _STAGE_BY_PATH), key=len, default=None)
    return "quick" if longest is None else _STAGE_BY_PATH[longest]


def may_have_tests(path: Path, stage: str) -> bool:
    """Return False if a file or directory has no test of this stage, without importing it."""
    name = path.relative_to(ROOT).as_posix()
    if path.is_dir():
        name += "/"
    listed = {stage_of(name)} | {other for entry, other in _STAGE_BY_PATH.items() if entry.startswith(name)}
    if stage in listed:
        return True
    if stage != "cluster" or listed == {"deep"}:
        return False
    is_marked_by_conftest = name.startswith("tests/cli/")
    return path.is_dir() or is_marked_by_conftest or b"mark.cluster" in path.read_bytes()


def quick_first(number: int, values: Iterable[Any], ids: Any = str) -> list[Any]:
    """Return ``values`` as pytest parameters, all but the first ``number`` marked ``deep``. ``ids`` names a value."""
    return [
        pytest.param(value, id=ids(value), marks=[] if index < number else pytest.mark.deep)
        for index, value in enumerate(values)
    ]


def seed_batches(seeds: range, size: int) -> list[Any]:
    """Return ranges of seeds as pytest parameters, all but the first marked ``deep``."""
    found = [range(start, min(start + size, seeds.stop)) for start in range(seeds.start, seeds.stop, size)]
    return quick_first(1, found, lambda batch: f"seeds {batch.start} to {batch.stop - 1}")


def cases_outside_samples(items: Iterable[pytest.Item]) -> list[pytest.Item]:
    """Return the cases that tests marked ``sample(size)`` leave to the deep stage. Samples are evenly spread."""
    cases_by_test = defaultdict(list)
    for item in items:
        if item.get_closest_marker("sample") and not item.get_closest_marker("deep"):
            cases_by_test[item.nodeid.partition("[")[0]].append(item)
    outside = []
    for cases in cases_by_test.values():
        (size,) = cases[0].get_closest_marker("sample").args
        sampled = {step * len(cases) // size for step in range(size)}
        outside += [case for index, case in enumerate(cases) if index not in sampled]
    return outside
