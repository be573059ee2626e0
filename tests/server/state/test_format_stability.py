"""The rules of a format must never change, or nodes with different releases would diverge on the same log."""

import gzip
import re
from collections import defaultdict
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from raftfs.compatibility.version_numbers import FORMAT_VERSION, FORMAT_VERSION_MIN, UNDECIDED
from raftfs.server.state import StateMachine
from raftfs.server.state.commands import Command, Expire, Result, decode_envelope
from raftfs.server.state.rules import RULES, Rules, SettingSpec
from tests.server.state.driver import formats_with_rules
from tests.server.state.recorded_logs import SMALL_LIMITS, hash_results, hash_rows, log_path, read_log
from tests.support.releases import released_formats

FORMAT_1 = Rules(
    clock_ms_max=9_007_199_254_740_992,
    digest_bytes=32,
    control=re.compile(r"[\x00-\x1f\x7f]"),
    path_bytes_max=4096,
    component_bytes_max=255,
    content_type_bytes_max=255,
    metadata_bytes_max=8192,
    metadata_keys_max=64,
    metadata_leave_contents=False,
    file_bytes_max=17_592_186_044_416,
    inline_bytes_max=32_768,
    chunk_bytes=4_194_304,
    append_bytes_max=68_719_476_736,
    appended_row_bytes_max=900,
    upload_name_bytes_max=64,
    upload_note_bytes_max=16_384,
    copy_entries_max=100_000,
    transaction_operations_max=1000,
    fingerprint_bytes_max=64,
    idempotency_key_bytes_max=255,
    idempotency_keys_max=1_000_000,
    idempotency_keys_min=100_000,
    idempotency_key_age_ms_max=86_400_000,
    outcomes_pruned_max=1024,
    settings={
        "history_age_s": SettingSpec(default=2_592_000, low=0, high=3_153_600_000),
        "history_versions": SettingSpec(default=20, low=0, high=1_000_000),
    },
    history_read_s=300,
    snapshots_max=1000,
    locked_snapshots_max=0,
    scheduled_snapshots_max=0,
    snapshot_lock_s_max=0,
    prune_rows_max=500,
    undelete_rows_max=10_000,
    former_files_searched_max=0,
    searched_rows_max=0,
    key_step_cost_rows=0,
    key_components_max=0,
    rewind_rows_max=0,
    scanned_names_max=0,
    merged_chunks_max=0,
    lock_scan_rows_max=0,
    keeping_passed_rows=0,
    events_max=1_000_000,
    events_min=0,
    event_age_ms_max=604_800_000,
    events_pruned_max=1024,
    timelines_max=0,
    pruned_histories_max=0,
    author_characters_max=0,
    undo_replication_lag_ms_max=0,
    authorship_pass_runs_min=0,
    history_policies_max=0,
    policy_versions_max=0,
    keeping_rows_per_command=0,
    keeping_rows_per_prune=0,
    kept_lock_recheck_ms=0,
    withheld_ms_min=0,
    forget_revisions_max=1000,
    version_id=re.compile(r"[!-~]+"),
    version_id_characters_max=64,
    locked_directories_max=0,
    retain_until_ms_max=0,
    steady_advance_ms_max=0,
    locked_entry_cost_copies=0,
    quotas_max=10_000,
    quota_bytes_max=9_007_199_254_740_992,
    leases_max=10_000,
    delegated_locks_max=100,
    lease_ms_min=100,
    lease_ms_max=86_400_000,
    lease_holder_bytes_max=255,
    tokens_pruned_max=0,
    ancestors_max=0,
    dependent_keys_per_parent_max=0,
    temporary_keys_max=0,
    temporary_key_s_max=0,
    access_policies_max=0,
    user_policies_max=0,
    account_text_bytes_max=0,
    tokens_max=10_000,
    plain_name=re.compile(r"[A-Za-z0-9][A-Za-z0-9._@-]{0,62}"),
    token_name=re.compile(r"[A-Za-z0-9][A-Za-z0-9._@-]{0,62}"),
    token_grants_max=100,
    token_roles=("reader", "writer", "admin"),
    grants_have_actions=False,
    policies_have_wildcards=False,
    requests_per_s_max=1_000_000,
    s3_secret=re.compile(r"[A-Za-z0-9]{40}"),
    chosen_s3_secret=re.compile(r"[ -~]{8,128}"),
    bindings_max=1000,
    binding_conditions_max=0,
    claim_bytes_max=512,
    session_grants_max=1000,
    sessions_max=50_000,
    sessions_per_person_max=1000,
    personal_keys_max=50_000,
    keys_per_person_max=50,
    shares_max=10_000,
    policy_bytes_max=20 * 1024,
    cors_origins_max=100,
    cors_origin_bytes_max=300,
    followed_paths_max=32,
    followed_revision_max=2**62,
    recovery_revision_gap=0,
    recovery_term_gap=0,
    recovery_time_ms_max=0,
    site_name_bytes_max=1024,
    lag_reports_max=32,
    backup_reports_max=32,
    failed_paths_max=100,
    failure_reason_characters_max=400,
    lifecycle_directories_max=10_000,
    lifecycle_rules_max=1000,
    lifecycle_age_s_max=31_536_000_000,
    lifecycle_expired_history_s=86_400,
    lifecycle_first_pass_ms=3000,
    lifecycle_passes_per_age=5,
    lifecycle_interval_ms_min=1000,
    lifecycle_interval_ms_max=3_600_000,
    lifecycle_pass_ms_min=10_000,
    lifecycle_clock_steps_max=1000,
    lifecycle_dated_revisions_max=0,
    slots=256,
    copies_min=2,
    members_max=9,
    member_id=re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}"),
)
FORMAT_4 = msgspec.structs.replace(FORMAT_1, metadata_leave_contents=True, events_min=100_000)
FORMAT_5 = msgspec.structs.replace(
    FORMAT_4,
    timelines_max=10_000,
    author_characters_max=512,
    undo_replication_lag_ms_max=900_000,
    authorship_pass_runs_min=10_000,
    locked_entry_cost_copies=4,
    locked_directories_max=10_000,
    retain_until_ms_max=253_402_300_799_999,
    steady_advance_ms_max=3_600_000,
    locked_snapshots_max=100,
    scheduled_snapshots_max=1000,
    snapshot_lock_s_max=31_622_400,
    settings={
        **FORMAT_4.settings,
        "snapshot_every_s": SettingSpec(0, 0, 3_153_600_000),
        "snapshot_keep_s": SettingSpec(1_209_600, 1, 3_153_600_000),
        "snapshot_locked": SettingSpec(0, 0, 1),
        "retention_days_max": SettingSpec(3_000_000, 0, 3_000_000),
        "session_s": SettingSpec(28_800, 1, 2_592_000),
        "personal_key_s": SettingSpec(604_800, 0, 31_622_400),
    },
)
FORMAT_6 = msgspec.structs.replace(
    FORMAT_5,
    searched_rows_max=50_000,
    rewind_rows_max=5000,
    scanned_names_max=2_000_000,
    merged_chunks_max=4096,
    lock_scan_rows_max=1000,
    keeping_passed_rows=4,
    history_policies_max=10_000,
    policy_versions_max=10_000,
    keeping_rows_per_command=200,
    keeping_rows_per_prune=500,
    kept_lock_recheck_ms=86_400_000,
    withheld_ms_min=604_800_000,
    forget_revisions_max=25_000,
    tokens_pruned_max=100,
    ancestors_max=100,
    dependent_keys_per_parent_max=100,
    temporary_keys_max=50_000,
    temporary_key_s_max=604_800,
    access_policies_max=1000,
    user_policies_max=20,
    account_text_bytes_max=1024,
    grants_have_actions=True,
    binding_conditions_max=10,
    recovery_revision_gap=10_000_000_000,
    recovery_term_gap=1_000_000,
    recovery_time_ms_max=4_503_599_627_370,
    lifecycle_dated_revisions_max=1000,
    settings={
        **FORMAT_5.settings,
        "ignore_public_acls": SettingSpec(0, 0, 1),
        "allow_anonymous_writes": SettingSpec(0, 0, 1),
    },
)
FORMAT_7 = msgspec.structs.replace(
    FORMAT_6, policies_have_wildcards=True, token_name=re.compile(r"[A-Za-z0-9_][A-Za-z0-9._@!#$&+^~-]{0,62}")
)
FORMAT_8 = msgspec.structs.replace(
    FORMAT_7,
    settings={**FORMAT_7.settings, "encrypted_storage": SettingSpec(0, 0, 1)},
    key_step_cost_rows=10,
    key_components_max=513,
    inline_bytes_max=65_535,
)
FORMAT_9 = msgspec.structs.replace(FORMAT_8, former_files_searched_max=16, pruned_histories_max=1000)
FORMAT_11 = msgspec.structs.replace(FORMAT_9, version_id_characters_max=1024)

DELETIONS_BY_KIND_OF_RULE = {
    "/days": [0, 0, 0, 13, 0, 8],
    "/age": [0, 8],
    "/date": [0, 8],
    "/prefix": [0, 1],
    "/larger": [0, 1],
    "/smaller": [0, 1],
    "/tags": [0, 1],
    "/disabled": [0, 0],
    "/noncurrent": [0, 5],
    "/keep": [2, 0],
    "/markers": [0, 5],
    "/versioned": [0, 5, 0, 8, 0, 8],
    "/locked": [0, 1, 0, 1, 0, 1, 1],
}
"""The recorded log of format 5 applies each kind of rule just before and exactly when something is due. In /locked,
four versions are due from the start, and each is deleted only once its retention or legal hold has ended."""


def test_rules_of_existing_formats_are_unchanged() -> None:
    released = {UNDECIDED: FORMAT_1, 1: FORMAT_1, 2: FORMAT_1, 3: FORMAT_1, 4: FORMAT_4, 5: FORMAT_5, 6: FORMAT_6}
    released |= {7: FORMAT_7, 8: FORMAT_8, 9: FORMAT_9, 10: FORMAT_9, 11: FORMAT_11}
    assert released.keys() >= released_formats().keys()
    assert {version: RULES[version] for version in released} == released


def test_every_supported_format_has_rules() -> None:
    assert set(RULES) == {UNDECIDED, *range(FORMAT_VERSION_MIN, FORMAT_VERSION + 1)}


def test_recorded_format_1_log_reproduces_its_hash_and_rows(tmp_path: Path) -> None:
    """The first release of format 1 encoded this log and computed these hashes. The log has commands of all kinds, on
    both sides of each limit."""
    data = gzip.decompress(log_path(1).read_bytes())
    machine = StateMachine(tmp_path / "state.db")
    for index, commands in enumerate(msgspec.msgpack.decode(data, type=list[list[bytes]]), 1):
        machine.apply(index, 1, commands)
    state_hash = machine.state_hash.hex()
    machine.close()
    assert state_hash == "90db732f9a749bbec45beace56c354b1b455e4f13f876311d1a51cd0db4011dc"
    assert hash_rows(tmp_path / "state.db") == "2ac6949f482e407258837eefb69c73ab623ccd000fe6fc6a1689af8086203baf"


def test_recorded_format_3_log_reproduces_its_hash_and_rows(tmp_path: Path) -> None:
    """The log has random commands (``tests/recorders/format_3_log.py``). Release 0.1.1 computed these hashes."""
    data = gzip.decompress(log_path(3).read_bytes())
    with closing(StateMachine(tmp_path / "state.db")) as machine:
        for index, commands in enumerate(msgspec.msgpack.decode(data, type=list[list[bytes]]), 1):
            machine.apply(index, 1, commands)
        assert machine.state_hash.hex() == "cd9ad9b9a629c61be8ed54af2123a5016c0e88a76124a1c200f6e2c0bea71a53"
    assert hash_rows(tmp_path / "state.db") == "331875ab4fbbd031eeb056e561cf453ab330d6d1cf11b99edf5dc6a6f773946e"


def test_recorded_format_4_log_reproduces_its_hash_and_rows(tmp_path: Path) -> None:
    """The log has random commands that format 5 handles differently: overwrites with attributes, renames of locked
    files, leases and shares of several tokens, and a standby. The last release of format 4 computed these hashes."""
    data = gzip.decompress(log_path(4).read_bytes())
    machine = StateMachine(tmp_path / "state.db")
    for index, commands in enumerate(msgspec.msgpack.decode(data, type=list[list[bytes]]), 1):
        machine.apply(index, 1 + index // 500, commands)
    state_hash = machine.state_hash.hex()
    machine.close()
    assert state_hash == "e8753fa04fe4cd41df0609a43173f415e4a1316df638f2b0d43a0bf3a3147051"
    assert hash_rows(tmp_path / "state.db") == "84ef73780320bb4e4852acabc469bee6d43c29181cb521bf296aa1c58b645747"


def replay(log: Path, database: Path, **rules: int) -> Iterator[tuple[Command, Result]]:
    """Apply a recorded log, and compare results, hashes and tables with those of the release that recorded it."""
    with closing(StateMachine(database, formats=formats_with_rules(**rules))) as machine:
        for index, entry in enumerate(read_log(log), 1):
            results = machine.apply(index, entry.term, entry.commands, entry.configuration)
            commands = [decode_envelope(data).command for data in entry.commands]
            assert [result.code for result in results] == entry.codes, (index, commands, results)
            assert machine.state_hash.startswith(entry.state_hash_prefix), (index, commands, results)
            if entry.results is not None:
                assert hash_results(results) == entry.results, (index, commands, results)
            if entry.rows is not None:
                assert hash_rows(database) == entry.rows, f"the tables differ after entry {index}"
            yield from zip(commands, results, strict=True)


def final_state_hash(database: Path) -> str:
    with closing(StateMachine(database)) as machine:
        return machine.state_hash.hex()


def test_recorded_format_5_log_reproduces_its_hash_and_rows(tmp_path: Path) -> None:
    """Release 0.2.0 recorded this log with ``tests/recorders/format_5_log.py``."""
    deletions = defaultdict[str, list[int]](list)  # by directory, the files and versions that each Expire deleted
    for command, result in replay(log_path(5), tmp_path / "state.db"):
        if isinstance(command, Expire):
            deletions[command.path].append(len(result.operations))
    assert final_state_hash(tmp_path / "state.db") == "fdd3214471d0277c8dea5d45681aab6de47079f70fdc4307e37cdd224d4669df"
    assert {path: deletions[path] for path in DELETIONS_BY_KIND_OF_RULE} == DELETIONS_BY_KIND_OF_RULE


@pytest.mark.parametrize(
    ("variant", "rules", "state_hash"),
    [
        ("", {}, "5f006b67d40072046075398ec90f49f6c41acf7096da38b97772268599e4d578"),
        ("small-limits", SMALL_LIMITS, "5ec6b21ca2a570274dc5994b45134e8f99a9d8a94087ac1a49f71a24080e548e"),
    ],
    ids=["real-limits", "small-limits"],
)
def test_recorded_format_6_log_reproduces_its_hash_and_rows(
    variant: str, rules: dict[str, int], state_hash: str, tmp_path: Path
) -> None:
    """Release 0.3.0 recorded these logs with ``tests/recorders/format_6_log.py``."""
    for _ in replay(log_path(6, variant), tmp_path / "state.db", **rules):
        pass
    assert final_state_hash(tmp_path / "state.db") == state_hash


def test_recorded_format_7_log_reproduces_its_hash_and_rows(tmp_path: Path) -> None:
    """Release 0.4.0 recorded this log with ``tests/recorders/format_7_log.py``."""
    for _ in replay(log_path(7), tmp_path / "state.db"):
        pass
    assert final_state_hash(tmp_path / "state.db") == "4b5b0b01fe5d0621518dd4d8b19294545c08c12cec1c9826c736a5376a03b74e"


def test_recorded_format_8_log_reproduces_its_hash_and_rows(tmp_path: Path) -> None:
    """Release 0.5.0 recorded this log with ``tests/recorders/format_8_log.py``."""
    for _ in replay(log_path(8), tmp_path / "state.db"):
        pass
    assert final_state_hash(tmp_path / "state.db") == "2e5940c478bc8a2d6f65d8474b71852dbe783cfef6d63eca13a28e72379a7569"


def test_recorded_format_9_log_reproduces_its_hash_and_rows(tmp_path: Path) -> None:
    """Release 0.6.0 recorded this log with ``tests/recorders/format_9_log.py``."""
    for _ in replay(log_path(9), tmp_path / "state.db"):
        pass
    assert final_state_hash(tmp_path / "state.db") == "112047e098698c33f4f4ec4c1cdcc986133e03d1b5f75b4e1d9c7d27538336b1"


def test_recorded_format_10_log_reproduces_its_hash_and_rows(tmp_path: Path) -> None:
    """Release 0.7.0 recorded this log with ``tests/recorders/format_10_log.py``."""
    for _ in replay(log_path(10), tmp_path / "state.db"):
        pass
    assert final_state_hash(tmp_path / "state.db") == "41ba2dec7e076ba1b5fab76c45aec9095aa573d12aa5dbd9d4e270ae5fd97a9f"


def test_recorded_format_11_log_reproduces_its_hash_and_rows(tmp_path: Path) -> None:
    """Release 0.8.0 recorded this log with ``tests/recorders/format_11_log.py``."""
    for _ in replay(log_path(11), tmp_path / "state.db"):
        pass
    assert final_state_hash(tmp_path / "state.db") == "a7113375c0f98374a97568a2a2abf657a6f03bd984c03c3a81ce28cbaf1d5806"
