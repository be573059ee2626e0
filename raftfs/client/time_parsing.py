"""Parses times in the past, such as ``2h``, ``2 hours ago``, ``yesterday 14:00`` or ``2026-12-01``."""

from datetime import datetime
from typing import Final, TypeAlias

from raftfs.common.relative_times import parse_relative_time
from raftfs.errors import InvalidRequest

Moment: TypeAlias = datetime | str | int
"""A point in time: a revision of the store, a datetime (in local time if it has no time zone), the name of a snapshot,
or a string such as ``now``, ``2h``, ``2 hours ago``, ``yesterday 14:00``, ``14:30`` or ``2026-12-01 14:30``."""

TIME_EXAMPLES: Final = '1h30m, "2 hours ago", "yesterday 14:00", 14:30 or "2026-12-01 14:30"'


def to_past_datetime(moment: datetime | str, now: datetime) -> datetime:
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


def _parse_time(text: str, now: datetime) -> datetime | None:
    if (found := parse_relative_time(text, now)) is not None:
        return found
    try:
        return datetime.fromisoformat(text.strip().upper())
    except ValueError:
        return None
