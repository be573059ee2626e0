"""Copies of the few database pages that the event loop must be able to read at any time; see ``reads.resident``."""

from __future__ import annotations

from raftfs.server.state.storage.page_checksums import page_checksum


class ResidentPages:
    """Thread-safe without a lock: a copy is used only if it has the checksum that its reader expects."""

    def __init__(self) -> None:
        self.scanned: dict[int, bytes] = {}
        """The pages as the last scan has read them, by number."""
        self.committed: dict[int, bytes] = {}
        """The last version of those that the writer has changed."""

    def find(self, page: int, checksum: int) -> bytes | None:
        for copies in (self.committed, self.scanned):
            data = copies.get(page)
            if data is not None and page_checksum(page, data) == checksum:
                return data
        return None

    def replace(self, scanned: dict[int, bytes]) -> None:
        self.scanned = scanned
        for page in list(self.committed):
            if page not in scanned:
                del self.committed[page]
