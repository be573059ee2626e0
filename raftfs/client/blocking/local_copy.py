"""The local copy of a written file that can also be read."""

from tempfile import SpooledTemporaryFile

from raftfs.client.http.body import Body, BytesBody, FileObjectBody
from raftfs.client.threads import is_from_signal_handler
from raftfs.limits import BUFFERED_BODY_BYTES_MAX


class LocalCopy:
    """A file that stays in memory while it is small, and then moves to a temporary file. Methods raise OSError."""

    def __init__(self) -> None:
        self._file = SpooledTemporaryFile(BUFFERED_BODY_BYTES_MAX)  # noqa: SIM115 - see close
        self.size = 0

    def write_at(self, offset: int, data: memoryview) -> None:
        end = offset + len(data)
        if end > BUFFERED_BODY_BYTES_MAX:
            self._file.rollover()  # first, or the gap after a long seek would be allocated in memory
        self._file.seek(offset)
        self._file.write(data)
        self._file.flush()  # so that this call reports a full disk
        self.size = max(self.size, end)

    def read_at(self, offset: int, size: int) -> bytes:
        self._file.seek(offset)
        return self._file.read(size)

    def truncate(self, size: int) -> None:
        """Shorten the file."""
        self._file.truncate(size)
        self.size = size

    def to_body(self) -> Body:
        if self.size <= BUFFERED_BODY_BYTES_MAX:
            return BytesBody(self.read_at(0, self.size))
        self._file.seek(0)
        return FileObjectBody(self._file)

    def close(self) -> None:
        try:
            self._file.close()
        except OSError as error:  # on a full disk, it tries again to flush data that nobody needs
            if is_from_signal_handler(error):
                raise
