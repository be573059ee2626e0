"""Parses times in the past, such as ``2h``, ``2 hours ago``, ``yesterday 14:00`` or ``2026-12-01``."""

import re
from datetime import datetime, timedelta
from typing import Final, TypeAlias

from raftfs.common.amounts import accept_minutes, parse_duration
from raftfs.errors import InvalidRequest

Moment: TypeAlias = datetime | str
"""A point in time: a datetime (in local time if it has no time zone), or a string such as ``2h``, ``1h30m``,
``2 hours ago``, ``yesterday``, ``yesterday 14:00``, ``14:30`` or ``2026-12-01 14:30``. Any other string is the name
of a snapshot."""

TIME_EXAMPLES: Final = '1h30m, "2 hours ago", "yesterday 14:00", 14:30 or "2026-12-01 14:30"'

_TIME_OF_DAY: Final = re.compile(r"(?:(today|yesterday)\s+(?:at\s+)?)?(\d{1,2}:\d\d(?::\d\d)?)")
_NEWER_DURATION: Final = re.compile(r"\d(mo|y|ms|\.\d)", re.IGNORECASE)


def to_past_datetime(moment: Moment, now: datetime) -> datetime:
    """Convert a moment to a timezone-aware datetime. ``now`` must be in the local time zone. Raises InvalidRequest for
    an invalid string or a time in the future."""
    found = _parse_time(moment, now) if isinstance(moment, str) else moment
    if not isinstance(found, datetime):
        raise InvalidRequest(f"{moment!r} is not a valid time: use one such as {TIME_EXAMPLES}", outcome="not_applied")
    found = found.astimezone()  # a naive datetime is interpreted as local time
    if found > now:
        raise InvalidRequest(f"{found:%Y-%m-%d %H:%M:%S} is in the future", outcome="not_applied")
    return found


def parses_as_time(text: str) -> bool:
    """Return True if a string parses as a time, whether in the past or in the future."""
    return _parse_time(text, datetime.now().astimezone()) is not None


def may_be_snapshot_name(text: str) -> bool:
    """Return True if a snapshot with this name takes precedence over a time. That includes durations such as ``1y`` or
    ``1.5h``, which could only be snapshot names before release 0.2.1."""
    return not parses_as_time(text) or _NEWER_DURATION.search(text) is not None


def _parse_time(text: str, now: datetime) -> datetime | None:
    text = text.strip().lower()
    if text in ("now", "today", "yesterday"):
        midnight = now.replace(hour=0, minute=0, second=0, microsecond=0)
        return {"now": now, "today": midnight, "yesterday": now - timedelta(days=1)}[text]
    try:
        if (seconds := _parse_time_ago_s(text)) is not None:
            return now - timedelta(seconds=seconds)
        if clock := _TIME_OF_DAY.fullmatch(text):
            day, shown = clock[1], datetime.strptime(clock[2], "%H:%M:%S" if clock[2].count(":") == 2 else "%H:%M")
            today = datetime.combine(now.date(), shown.time()).astimezone()
            if day == "today" or (day is None and today <= now):  # without a day, use the most recent occurrence
                return today
            return datetime.combine(now.date() - timedelta(days=1), shown.time())
        return datetime.fromisoformat(text.upper())
    except ValueError, OverflowError:
        return None


def _parse_time_ago_s(text: str) -> float | None:
    duration = re.sub(r"\ban?(?=\s)", "1", re.sub(r"\s+ago$", "", text))
    try:
        return parse_duration(duration, on_bare_m=accept_minutes)
    except InvalidRequest:  # it may be another kind of time
        return None
