"""Idempotency keys: a retry gets the original result, regardless of what happened since."""

import msgspec
import pytest

from raftfs.server.state.commands import (
    Append,
    Code,
    CommitFile,
    Envelope,
    MakeDirectory,
    Remove,
    TokenCreate,
    UploadBegin,
    UploadChunk,
    decode_result,
    encode,
    omit_unused_fields,
)
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.rules import (
    IDEMPOTENCY_KEY_AGE_MS_MAX,
    IDEMPOTENCY_KEYS_MAX,
    IDEMPOTENCY_KEYS_MIN,
    OUTCOMES_PRUNED_MAX,
)
from raftfs.server.state.tables.idempotency import load_stored_result
from tests.server.state.driver import Driver, chunk

DAY_MS = IDEMPOTENCY_KEY_AGE_MS_MAX


def test_retry_gets_the_original_result(driver: Driver) -> None:
    first = driver.do(CommitFile("/f", 1, data=b"1"), key="k")
    driver.put("/f", b"2")
    before = driver.observable_state()
    again = driver.do(CommitFile("/f", 1, data=b"1"), key="k")
    assert again.replayed
    assert not first.replayed
    assert (again.code, again.revision, again.stat) == (first.code, first.revision, first.stat)
    assert driver.observable_state() == before
    assert driver.read("/f") == b"2"


def test_rejection_is_stored_and_replayed(driver: Driver) -> None:
    rejected = driver.do(Remove("/d"), key="k")
    assert rejected.code is Code.NOT_FOUND
    driver.do(MakeDirectory("/d"))
    again = driver.do(Remove("/d"), key="k")
    assert (again.code, again.replayed) == (Code.NOT_FOUND, True)
    assert driver.stat("/d")


def test_key_reused_for_another_request_is_rejected(driver: Driver) -> None:
    driver.do(MakeDirectory("/a"), key="k", fingerprint=b"one")
    result = driver.do(MakeDirectory("/b"), key="k", fingerprint=b"two")
    assert (result.code, result.replayed) == (Code.KEY_REUSED, False)
    assert driver.reader.run_query(stat_path, "/b") is None
    assert driver.do(MakeDirectory("/a"), key="k", fingerprint=b"one").replayed


def test_duplicate_key_within_one_entry_is_replayed(driver: Driver) -> None:
    envelope = encode(Envelope(MakeDirectory("/a"), 1, "k", b"f"))
    first, second = driver.apply_entry(envelope, envelope)
    assert (first.code, first.replayed, second.code, second.replayed) == (Code.CREATED, False, Code.CREATED, True)


def test_stored_result_survives_a_restart(driver: Driver) -> None:
    driver.do(MakeDirectory("/a"), key="k")
    driver.reopen()
    assert driver.do(MakeDirectory("/a"), key="k").replayed


def test_reader_returns_the_stored_result(driver: Driver) -> None:
    result = driver.do(MakeDirectory("/a"), key="k", fingerprint=b"print")
    assert driver.reader.run_query(load_stored_result, "k") == (b"print", result)
    assert driver.reader.run_query(load_stored_result, "other") is None


@pytest.mark.parametrize("key", ["", "x" * 256, "\u00e9" * 128])
def test_empty_or_overlong_key_is_rejected(driver: Driver, key: str) -> None:
    result = driver.apply_entry(_envelope(key, b"f"))[0]
    assert (result.code, driver.reader.run_query(load_stored_result, key)) == (Code.INVALID, None)
    assert driver.machine.revision == 0


@pytest.mark.parametrize(
    ("options", "newer_fields"), [({}, []), ({"is_issuer": True}, [True]), ({"is_rotation": True}, [False, True])]
)
def test_token_creation_has_the_fingerprint_of_earlier_releases(options, newer_fields) -> None:
    encoded = msgspec.msgpack.encode(omit_unused_fields(TokenCreate("t", [], **options)))
    assert msgspec.msgpack.decode(encoded) == ["TokenCreate", "t", [], None, None, 0, None, False, False, *newer_fields]


def test_overlong_fingerprint_is_rejected(driver: Driver) -> None:
    assert driver.apply_entry(_envelope("k", bytes(65)))[0].code is Code.INVALID


def _envelope(key: str, fingerprint: bytes) -> bytes:
    return encode(Envelope(MakeDirectory("/a"), 1, key, fingerprint))


def test_upload_errors_are_not_stored_under_the_key(driver: Driver) -> None:
    """A retry comes with a new upload, which must be able to succeed."""
    assert driver.do(CommitFile("/f", 100, upload=77), key="k").code is Code.UPLOAD_NOT_FOUND
    upload = driver.do(UploadBegin("/f", 1_000)).upload
    assert upload is not None
    assert driver.do(CommitFile("/f", 100, upload=upload.id), key="k").code is Code.OFFSET_MISMATCH
    driver.do(UploadChunk(upload.id, 0, chunk(1)))
    result = driver.do(CommitFile("/f", 100, upload=upload.id), key="k")
    assert (result.code, result.replayed) == (Code.CREATED, False)


def test_retry_after_a_clock_step_is_not_applied_twice(driver: Driver) -> None:
    driver.do(CommitFile("/f", 1, data=b"a"))
    driver.do(Append("/f", 1, data=b"b"), key="k")
    driver.do(MakeDirectory("/d"), at_ms=1000 * DAY_MS)
    retry = driver.do(Append("/f", 1, data=b"b"), key="k", at_ms=1000 * DAY_MS + 1)
    assert retry.replayed
    assert retry.stat is not None
    assert retry.stat.size == 2


def _simulate_many_keys(driver: Driver) -> None:
    """Advance the counter as if enough keys had been stored that all earlier results can expire."""
    driver.machine._meta.last_outcome += IDEMPOTENCY_KEYS_MIN


def test_stored_results_are_pruned_by_age(driver: Driver) -> None:
    driver.do(MakeDirectory("/a"), key="old", at_ms=10_000)
    driver.do(MakeDirectory("/b"), key="young", at_ms=10_001)
    _simulate_many_keys(driver)
    driver.do(MakeDirectory("/c"), at_ms=10_000 + DAY_MS)
    assert driver.reader.run_query(load_stored_result, "old") is not None
    driver.do(MakeDirectory("/d"), at_ms=10_001 + DAY_MS)
    assert driver.reader.run_query(load_stored_result, "old") is None
    assert driver.reader.run_query(load_stored_result, "young") is not None
    assert driver.do(MakeDirectory("/a"), key="old").code is Code.ALREADY_EXISTS


def test_stored_results_are_pruned_by_count(driver: Driver) -> None:
    """The newest IDEMPOTENCY_KEYS_MAX are retained. The test advances the counter instead of storing a million."""
    first = driver.do(MakeDirectory("/a"), key="first")
    driver.do(MakeDirectory("/b"), key="second")
    driver.machine._meta.last_outcome = IDEMPOTENCY_KEYS_MAX
    driver.do(MakeDirectory("/c"), key="third")
    assert driver.reader.run_query(load_stored_result, "first") is None
    assert driver.reader.run_query(load_stored_result, "second") is not None
    assert first.code is Code.CREATED


def test_pruning_by_age_is_bounded_per_entry(driver: Driver) -> None:
    count = OUTCOMES_PRUNED_MAX + 10
    driver.apply_entry(*(encode(Envelope(Remove("/none"), 1, f"k{n}", b"")) for n in range(count)))
    _simulate_many_keys(driver)
    driver.do(MakeDirectory("/a"), at_ms=2 + DAY_MS)
    assert driver.reader.run_query(load_stored_result, f"k{OUTCOMES_PRUNED_MAX - 1}") is None
    assert driver.reader.run_query(load_stored_result, f"k{OUTCOMES_PRUNED_MAX}") is not None
    driver.do(MakeDirectory("/b"), at_ms=2 + DAY_MS)
    assert driver.reader.run_query(load_stored_result, f"k{count - 1}") is None


def test_stored_row_decodes_to_the_original_result(driver: Driver) -> None:
    result = driver.do(MakeDirectory("/a"), key="k")
    (stored,) = driver.machine._db.execute("SELECT result FROM outcome").fetchone()
    assert decode_result(stored) == result
