"""Parses times that depend on the present, such as ``2h``, ``2 hours ago``, ``14:30`` or ``yesterday 14:00``.

Clients read them as points in time. Nodes therefore reject them as the names of new snapshots.
"""

import re
from datetime import datetime, time, timedelta
from typing import Final

from raftfs.common.amounts import accept_minutes, parse_duration
from raftfs.errors import InvalidRequest

_TIME_OF_DAY: Final = re.compile(r"(?:(today|yesterday)\s+(?:at\s+)?)?(\d{1,2}:\d\d(?::\d\d)?)")


def parse_relative_time(text: str, now: datetime) -> datetime | None:
    """Return the time that ``text`` means at ``now``, which must be in the local time zone, or None if it is not a
    relative time. A naive result is in local time."""
    text = text.strip().lower()
    if text == "now":
        return now
    # These two are naive, because the offset from UTC may have changed since.
    if text == "today":
        return datetime.combine(now.date(), time.min)
    if text == "yesterday":
        return datetime.combine(now.date() - timedelta(days=1), now.time())
    try:
        if (seconds := _parse_time_ago_s(text)) is not None:
            return now - timedelta(seconds=seconds)
        if clock := _TIME_OF_DAY.fullmatch(text):
            return _parse_time_of_day(clock[1], clock[2], now)
    except ValueError, OverflowError:
        return None
    return None


def _parse_time_ago_s(text: str) -> float | None:
    duration = re.sub(r"\ban?(?=\s)", "1", re.sub(r"\s+ago$", "", text))
    try:
        return parse_duration(duration, on_bare_m=accept_minutes)
    except InvalidRequest:  # it may be another kind of time
        return None


def _parse_time_of_day(day: str | None, text: str, now: datetime) -> datetime:
    shown = datetime.strptime(text, "%H:%M:%S" if text.count(":") == 2 else "%H:%M").time()
    today = datetime.combine(now.date(), shown).astimezone()
    if day == "today" or (day is None and today <= now):  # without a day, use the most recent occurrence
        return today
    return datetime.combine(now.date() - timedelta(days=1), shown)
