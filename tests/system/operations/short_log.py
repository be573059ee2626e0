"""Keeps the Raft log short, so that a member that falls behind needs a state transfer."""

from pathlib import Path
from typing import Any

SHORT_LOG: dict[str, Any] = {"journal_segment_bytes": 128 * 1024, "journal_segments_kept": 3}


def oldest_segment(journal: Path) -> int:
    return min(int(path.stem) for path in journal.glob("*.segment"))
