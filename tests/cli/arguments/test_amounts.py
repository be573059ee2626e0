"""The notation of sizes and durations."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from raftfs.client.time_parsing import to_past_datetime
from raftfs.common.amounts import format_duration, parse_count, parse_duration, parse_size, parse_whole_seconds
from raftfs.common.wording import describe_duration, human_bytes
from raftfs.config import MemberConfig, NodeConfig
from raftfs.errors import ConfigError, InvalidRequest
from raftfs_cli.main import run
from raftfs_cli.provisioning.apply_file import load_apply_file
from raftfs_cli.terminal.exit_codes import USAGE

GIB, DAY = 1024**3, 86_400
NONSENSE = ["", "-1", "nan", "inf", "1e3", "1,5", "1.2.3", "1 000", "0x10", "9" * 19, "9" * 5000]


@pytest.mark.parametrize(
    ("text", "size"),
    [
        *((text, 50 * GIB) for text in ("50G", "50g", "50Gi", "50GiB", "50 gib", "50\N{NO-BREAK SPACE}GiB")),
        ("50GB", 50 * 10**9),
        ("2kb", 2000),
        ("1.5T", 1536 * GIB),
        ("0.1K", 103),
        ("0", 0),
        ("512 B", 512),
        ("8P", 2**53),
        ("9007199254740993", 2**53 + 1),
    ],
)
def test_sizes(text: str, size: int) -> None:
    assert parse_size(text) == size


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("90min", 5400),
        ("1h30m", 5400),
        ("1.5h", 5400),
        ("1 hour and 30 minutes", 5400),
        ("2m30s", 150),
        ("2w", 14 * DAY),
        ("7D", 7 * DAY),
        ("6mo", 180 * DAY),
        ("7y", 2555 * DAY),
        ("1y6mo", 545 * DAY),
        ("250ms", 0.25),
    ],
)
def test_durations(text: str, seconds: float) -> None:
    now = datetime(2026, 12, 1, tzinfo=UTC)
    assert parse_duration(text) == seconds
    assert to_past_datetime(f"{text} ago", now) == now - timedelta(seconds=seconds)


def test_nonsense_is_rejected() -> None:
    for text in [*(f"{number}G" for number in NONSENSE), "1.5", "5 Mbit", "5iB", "5GG"]:
        with pytest.raises(InvalidRequest, match=r"such as|too large|add a unit"):
            parse_size(text)
    for text in [*(f"{number}h" for number in NONSENSE), "5", "1h30", "5x", "1.5s"]:
        with pytest.raises(InvalidRequest, match=r"such as|too large|whole number"):
            parse_whole_seconds(text)
    with pytest.raises(InvalidRequest):
        parse_count("10GiB")


def test_a_bare_m_needs_a_decision_of_the_caller() -> None:
    warnings: list[str] = []
    with pytest.raises(InvalidRequest, match="6min for minutes, or 6mo for months"):
        parse_duration("6m")
    for text in ("6M", "1y6m", "1y6m1h"):
        with pytest.raises(InvalidRequest, match="ambiguous"):
            parse_duration(text, on_bare_m=warnings.append)
    assert [parse_duration(text, on_bare_m=warnings.append) for text in ("6m", "1h6m", "6min")] == [360, 3960, 360]
    assert warnings == ["6m means 6 minutes, not months: write 6min for minutes, or 6mo for months"]


def test_raftfs_reads_its_own_output() -> None:
    for size in (0, 1023, 1536, 5 * GIB, 1536 * GIB):
        assert parse_size(human_bytes(size)) == size
    for seconds in (0, 45, 360, 5 * 3600, 400 * DAY):
        assert parse_duration(format_duration(seconds)) == parse_duration(describe_duration(seconds * 1000)) == seconds


def test_files_take_units(tmp_path: Path) -> None:
    member = MemberConfig(id="a", peer="127.0.0.1:1", url="http://127.0.0.1:2")
    config = NodeConfig.from_keys(
        {"id": "a", "cluster_id": "c", "data_dir": "d", "members": [member]}
        | {"reserve_bytes": "2GiB", "chunk_grace_s": "1h30m", "scrub_period_days": "2w", "collect_period_s": "5"},
        ConfigError,
    )
    assert (config.reserve_bytes, config.chunk_grace_s, config.scrub_period_days) == (2 * GIB, 5400, 14)
    with pytest.raises(ValueError, match="ambiguous"):
        config.model_copy(update={"upload_expiry_s": "6m"})
    file = tmp_path / "store.toml"
    file.write_text('[settings]\nhistory_age_s = "6mo"\n[[directories]]\npath = "/d"\nquota_bytes = "1.5 GiB"\n')
    wanted = load_apply_file(file)
    assert (wanted.settings.history_age_s, wanted.directories[0].quota_bytes) == (180 * DAY, 1.5 * GIB)
    file.write_text("[settings]\nhistory_age_s = true\n")
    with pytest.raises(ConfigError, match="history_age_s must be an amount"):
        load_apply_file(file)


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["cluster", "bench", "--size", "1,5M"], "is not a size such as"),
        (["cluster", "bench", "--size", "1P"], "not in the range"),
        (["ls", "--timeout", "nan"], "is not a duration such as"),
        (["ls", "--endpoint", ""], "must not be empty"),
        (["certs", "ca", "unused", "--days", "6m"], "6mo for months"),
        (["retention", "set", "/f", "governance", "6M"], "6mo for months"),
    ],
)
def test_invalid_options_are_usage_errors(
    words: list[str], message: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RAFTFS_ENDPOINTS", "http://127.0.0.1:1")
    assert run(words) == USAGE
    assert message in capsys.readouterr().err
