"""Copies of the few database pages that the event loop must be able to read at any time; see ``reads.resident``."""

from raftfs.server.state.storage.page_checksums import page_checksum


class ResidentPages:
    """Thread-safe without a lock: a copy is used only if it has the checksum that its reader expects."""

    def __init__(self) -> None:
        self.scanned: dict[int, bytes] = {}
        """The pages as the last scan has read them, by number."""
        self._committed: dict[int, tuple[bytes, ...]] = {}  # the last versions of those that the writer has changed

    def add_version(self, page: int, data: bytes) -> None:
        """Also keep the previous version, for a transaction that began just before this commit."""
        self._committed[page] = (data, *self._committed.get(page, ())[:1])

    def find(self, page: int, checksum: int) -> bytes | None:
        for data in (*self._committed.get(page, ()), self.scanned.get(page)):
            if data is not None and page_checksum(page, data) == checksum:
                return data
        return None

    def replace(self, scanned: dict[int, bytes]) -> None:
        self.scanned = scanned
        for page in list(self._committed):
            if page not in scanned:
                del self._committed[page]
