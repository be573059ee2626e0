"""Revision holds: protect the revisions that slow reads on this node still need from pruning.

A hold exists only in memory, so a read writes nothing and works on any member. The leader collects the holds of all
members before it prunes (``RevisionHoldPublisher``).
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Literal, TypeAlias

from raftfs.limits import HELD_REVISIONS_MAX, HOLD_GRACE_S, LIST_HOLD_S, LIST_HOLDS_MAX, OPEN_FILE_HOLD_S

DownloadKind: TypeAlias = Literal["archive", "file"]


class RevisionHolds:
    """The revisions that reads on this node need. If there are more than HELD_REVISIONS_MAX, ZIP downloads take
    priority, then file downloads, listings and open files, and older holds come before newer ones."""

    def __init__(self) -> None:
        self._downloads: dict[DownloadKind, Counter[int]] = {"archive": Counter(), "file": Counter()}
        self._listings: dict[int, float] = {}  # revision → expiry of its hold, in event loop time
        self._gateways: dict[int, float] = {}  # likewise, for the local reads of gateways
        self._open_files: dict[int, float] = {}  # likewise, for the files that clients have open

    def __repr__(self) -> str:
        return f"<RevisionHolds of {self._downloads} and lists of {list(self._listings)}>"

    @contextmanager
    def hold_for_download(self, revision: int, kind: DownloadKind) -> Iterator[None]:
        counts = self._downloads[kind]
        counts[revision] += 1
        try:
            yield
        finally:
            counts[revision] -= 1
            if not counts[revision]:
                del counts[revision]

    def hold_for_gateway(self, revision: int) -> None:
        """Protect the revision of a download that a gateway serves itself. The gateway renews the hold."""
        if revision in self._gateways or len(self._gateways) < HELD_REVISIONS_MAX:
            self._gateways[revision] = asyncio.get_running_loop().time() + HOLD_GRACE_S

    def hold_for_open_file(self, revision: int) -> bool:
        """Protect the revision of a file that a client has open, which renews the hold. Return False at the limit."""
        if revision not in self._open_files and len(self._open_files) >= HELD_REVISIONS_MAX:
            self._open_files = _unexpired(self._open_files)
            if len(self._open_files) >= HELD_REVISIONS_MAX:
                return False
        self._open_files[revision] = asyncio.get_running_loop().time() + OPEN_FILE_HOLD_S
        return True

    @property
    def has_open_files(self) -> bool:
        return bool(_unexpired(self._open_files))

    def renew_or_release_listing_hold(self, revision: int, *, is_last: bool) -> None:
        self._listings = _unexpired(self._listings)
        if is_last:
            self._listings.pop(revision, None)
        elif revision in self._listings or len(self._listings) < LIST_HOLDS_MAX:
            self._listings[revision] = asyncio.get_running_loop().time() + LIST_HOLD_S

    def revisions(self) -> tuple[int, ...]:
        self._listings = _unexpired(self._listings)
        self._gateways = _unexpired(self._gateways)
        self._open_files = _unexpired(self._open_files)
        downloads = [*self._downloads["archive"], *self._downloads["file"], *self._gateways]
        held = dict.fromkeys([*downloads, *self._listings, *self._open_files])
        return tuple(held)[:HELD_REVISIONS_MAX]


def _unexpired(holds: dict[int, float]) -> dict[int, float]:
    return {revision: ends_s for revision, ends_s in holds.items() if ends_s > asyncio.get_running_loop().time()}
