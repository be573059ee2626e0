"""Formats counts for messages. Imports nothing, so every part of raftfs can use it."""

from __future__ import annotations


def plural(count: int, noun: str, nouns: str | None = None) -> str:
    """Return a count with its noun: "1 file", "2 files". ``nouns`` is the plural, if that is not ``noun`` + "s"."""
    return f"{count} {noun if count == 1 else nouns or noun + 's'}"
