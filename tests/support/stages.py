"""Assigns tests to stages (docs/design/testing.md): by their path, and by splitting long parameter lists."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from typing import Any

import pytest

# Directories, files and test functions below tests/. The longest match decides, and a test without a match is quick.
# A test that is marked `cluster` or `deep` in its own file runs in that stage, unless this table names a later one.
STAGES = {
    "quick": (
        # The essential tests of the layers below, so that `make test` fails if one of them is broken.
        "backup/test_create.py",
        "backup/test_restore.py",
        "client/api/test_calls.py",
        "client/api/test_transactions.py",
        "client/blocking/test_blocking.py",
        "client/http/test_retry.py",
        "s3/auth/test_signature.py",
        "s3/operations/test_listing.py",
        "s3/operations/test_objects.py",
        "server/service/chunk_replication/test_write_quorum.py",
        "server/service/files/test_transactions.py",
        "webdav/test_files.py",
    ),
    "integration": (
        "backup/",
        "client/",
        "portable/",
        "s3/",
        "server/api/cluster/",
        "server/frontend/",
        "server/offline/",
        "server/service/",
        "webdav/",
        # Too slow for the five minutes of `make test`.
        "deploy/test_package_help.py",
        "http/test_admission_model.py",
        "server/api/files/test_thumbnails.py",
        "server/api/test_fast_path.py",
        "server/api/test_fast_path_reads.py",
        "server/api/test_openapi_acceptance.py",
        "server/api/test_write_frames.py",
        "server/state/queries/test_long_lists.py",
        "server/state/storage/test_page_checksums.py",
        "system/simulation/test_retention.py",
    ),
    "cluster": (
        "dashboard/",
        "django/",
        "embedded/",
        "fsspec/",
        "mount/",
        "replication/",
        "system/api_clients/",
        "system/client_faults/",
        "system/corruption/",
        "system/faults/",
        "system/hosts/",
        "system/install/",
        "system/operations/",
        "system/security/",
        "system/tls/",
        "system/upgrades/",
        # What every CI run keeps of the files below.
        "cli/process/test_systemd.py::test_node_reports_readiness_leadership_watchdog_pings_and_shutdown",
        "cli/process/test_workers.py::test_request_finishes_although_every_process_is_told_to_stop",
        "mount/test_faults.py::test_programs_block_during_server_failures_and_then_continue",
        "mount/test_faults.py::test_synced_files_survive_a_crash_of_the_mount_and_the_cluster",
        "mount/test_faults.py::test_writes_outside_the_token_scope_are_rejected",
        "system/faults/test_written_files.py::test_every_kind_of_writer_survives_its_server",
        "system/install/test_client_package.py::test_import_contract_protects_the_packages_that_are_left_out",
        "system/install/test_client_package.py::test_requirements_are_those_of_the_full_package",
        "system/install/test_client_package.py::test_wheel_has_all_modules_except_those_of_the_server_packages",
        "system/tls/test_outgoing.py::test_webhook_of_a_watch",
        "testing/test_cluster.py::test_killed_leader_is_replaced_and_can_rejoin",
    ),
    # Slow variations of tests that stay in the other stages. Whole files save the most, as each starts its own servers.
    "deep": (
        "cli/arguments/test_completion.py",
        "cli/arguments/test_revisions.py",
        "cli/commands/admin/test_bench.py",
        "cli/commands/admin/test_cors.py",
        "cli/commands/admin/test_doctor_transfers.py",
        "cli/commands/admin/test_placement.py",
        "cli/commands/admin/test_token_revoke.py",
        "cli/commands/files/test_rules.py",
        "cli/commands/files/test_share.py",
        "cli/commands/servers/test_mount.py",
        "cli/kubernetes/test_witness.py",
        "cli/process/test_systemd.py",
        "cli/process/test_termination.py",
        "cli/process/test_workers.py",
        "cli/terminal/test_error_messages.py::test_user_error_is_reported_in_one_line_with_a_hint",
        "cli/test_dispatch.py::test_full_or_closed_stdout_gives_the_right_exit_code",
        "compatibility/test_client_api.py::test_type_checkers_accept_both_names_and_reject_mistakes",
        "csi/node/test_existing_directories.py",
        "csi/node/test_limits.py::test_a_volume_that_exceeds_its_limits_harms_no_other",
        "dashboard/test_admin.py",
        "dashboard/test_amounts.py",
        "dashboard/test_buckets.py",
        "dashboard/test_changes.py",
        "dashboard/test_file_formats.py",
        "dashboard/test_file_list.py",
        "dashboard/test_grid.py",
        "dashboard/test_lifecycle.py",
        "dashboard/test_operations.py",
        "dashboard/test_share_links.py",
        "dashboard/test_uploads.py",
        "dashboard/test_users.py",
        "dashboard/test_viewer.py",
        "docs/test_documents.py::test_wrong_example_is_detected_against_a_real_cluster",
        "docs/test_example_programs.py::test_embedded_nodes",
        "docs/test_example_programs.py::test_leader_election",
        "docs/test_example_programs.py::test_web_service",
        "docs/test_mount_page.py",
        "mount/cache/test_kernel_cache.py",
        "mount/content/test_background_saves.py",
        "mount/content/test_budget.py",
        "mount/content/test_memory.py",
        "mount/disk_cache/test_reads.py",
        "mount/handlers/test_directory_times.py",
        "mount/handlers/test_hard_links.py",
        "mount/handlers/test_renamed_directories.py",
        "mount/test_faults.py",
        "mount/test_invalid_responses.py",
        "mount/test_older_format.py",
        "mount/test_posix_writeback.py",
        "mount/test_remount.py",
        "replication/test_advice.py",
        "replication/test_authors.py",
        "replication/test_complete_standby.py",
        "replication/test_providers.py",
        "replication/test_reconfiguration.py",
        "replication/test_skipped_files.py",
        "replication/test_version_histories.py",
        "s3/operations/test_object_versions_cluster.py",
        "s3/test_worker_state.py",
        "system/corruption/test_processes.py",
        "system/corruption/test_rejoin.py",
        "system/corruption/test_scrub.py",
        "system/faults/test_abandoned_uploads.py",
        "system/faults/test_admission.py",
        "system/faults/test_full_disk_advice.py",
        "system/faults/test_interrupted_uploads.py",
        "system/faults/test_rollback.py",
        "system/faults/test_slow_network.py",
        "system/faults/test_storage_faults.py",
        "system/faults/test_written_files.py",
        "system/install/test_client_package.py",
        "system/install/test_make_run.py",
        "system/interfaces/test_checker.py::test_basic_operations_match_the_model_under_each_kind_of_fault",
        "system/operations/test_graceful_shutdown.py",
        "system/operations/test_history_retention.py",
        "system/operations/test_reverse_proxy.py",
        "system/recovery/test_acceptance.py::test_applications_continue_after_an_import_from_minio",
        "system/recovery/test_bucket_restore.py::test_buckets_come_back_complete",
        "system/recovery/test_off_site.py",
        "system/s3_clients/test_key_ids.py",
        "system/s3_clients/test_mc_commands.py::test_results_are_the_same_as_on_minio",
        "system/s3_clients/test_minio_policies.py",
        "system/s3_clients/test_public_policies.py",
        "system/s3_clients/test_root_key.py",
        "system/tls/test_outgoing.py",
        "system/upgrades/test_copies_across_formats.py",
        "system/upgrades/test_slices_across_releases.py",
        "testing/test_cluster.py",
    ),
}
_STAGE_BY_PATH = {f"tests/{path}": stage for stage, paths in STAGES.items() for path in paths}


def stage_of(node_id: str) -> str:
    """Return the stage that ``STAGES`` gives to a test or a file."""
    longest = max(filter(node_id.startswith, _STAGE_BY_PATH), key=len, default=None)
    return "quick" if longest is None else _STAGE_BY_PATH[longest]


def stages_in(path: str) -> set[str]:
    """Return the stages that ``STAGES`` gives to the tests of a file, or of a directory that ends with a slash."""
    return {stage_of(path)} | {stage for entry, stage in _STAGE_BY_PATH.items() if entry.startswith(path)}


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
