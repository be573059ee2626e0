"""Parsing human-readable times."""

import time
from collections.abc import Iterator
from datetime import UTC, datetime

import pytest

from raftfs.client.time_parsing import to_past_datetime
from raftfs.errors import InvalidRequest


@pytest.fixture(autouse=True)
def berlin(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setenv("TZ", "Europe/Berlin")
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("2h", "2026-12-22 12:30:15"),
        ("90 s", "2026-12-22 14:28:45"),
        ("3d ago", "2026-12-19 14:30:15"),
        ("2 hours ago", "2026-12-22 12:30:15"),
        ("an hour ago", "2026-12-22 13:30:15"),
        ("1h30m", "2026-12-22 13:00:15"),
        ("1 day, 2 hours and 5 mins ago", "2026-12-21 12:25:15"),
        ("1 week", "2026-12-15 14:30:15"),
        ("yesterday 14:00", "2026-12-21 14:00:00"),
        ("Yesterday at 23:59:59", "2026-12-21 23:59:59"),
        ("today 9:00", "2026-12-22 09:00:00"),
        ("yesterday", "2026-12-21 14:30:15"),
        (" Today ", "2026-12-22 00:00:00"),
        ("now", "2026-12-22 14:30:15"),
        ("14:30", "2026-12-22 14:30:00"),
        ("9:05", "2026-12-22 09:05:00"),
        ("14:31", "2026-12-21 14:31:00"),
        ("23:59:59", "2026-12-21 23:59:59"),
        ("2026-12-01", "2026-12-01 00:00:00"),
        ("2026-07-01 14:30", "2026-07-01 14:30:00"),
        ("2026-07-01t12:30:05z", "2026-07-01 14:30:05"),
        (datetime(2026, 12, 1, 8), "2026-12-01 08:00:00"),
        (datetime(2026, 12, 1, 8, tzinfo=UTC), "2026-12-01 09:00:00"),
    ],
)
def test_relative_and_absolute_times_are_parsed(text: str | datetime, found: str) -> None:
    now = datetime(2026, 12, 22, 14, 30, 15).astimezone()
    assert f"{to_past_datetime(text, now):%Y-%m-%d %H:%M:%S}" == found


@pytest.mark.parametrize(
    "text",
    [
        "",
        "soon",
        "25:00",
        "2026-13-01",
        "12",
        "999999999w",
        "2026-12-23",
        "-2h",
        "2 fortnights ago",
        "1h30",
        "ah",
        "ago",
        "today 14:31",
        "yesterday 24:00",
        "1h yesterday",
    ],
)
def test_invalid_and_future_times_are_rejected(text: str) -> None:
    with pytest.raises(InvalidRequest, match=r"is not a valid time|is in the future"):
        to_past_datetime(text, datetime(2026, 12, 22, 14, 30, 15).astimezone())


@pytest.mark.parametrize(
    ("now", "text", "found"),
    [
        ("2026-03-29 15:00", "today", "2026-03-29T00:00:00+01:00"),
        ("2026-10-25 15:00", "today", "2026-10-25T00:00:00+02:00"),
        ("2026-03-30 00:30", "yesterday", "2026-03-29T00:30:00+01:00"),
        ("2026-10-25 23:30", "yesterday", "2026-10-24T23:30:00+02:00"),
        ("2026-03-29 15:00", "24h", "2026-03-28T14:00:00+01:00"),
    ],
)
def test_days_follow_the_calendar_when_the_clocks_change(now: str, text: str, found: str) -> None:
    assert to_past_datetime(text, datetime.fromisoformat(now).astimezone()).isoformat() == found
