"""The Python library."""

from pathlib import Path
from typing import IO, Any

import raftfs
from raftfs import Client, Slice
from raftfs.errors import NotFound
from tests.system.interfaces.deployment import IS_OLDER_RELEASE
from tests.system.interfaces.model import BucketSettings


class Library:
    def __init__(self, fs: Client, bucket: str, scratch: Path) -> None:
        self.fs = fs
        self.root = f"/{bucket}"
        self._scratch = scratch

    def absolute(self, path: str) -> str:
        return f"{self.root}/{path}"

    def read(self, path: str, revision: int | None = None) -> bytes | None:
        try:
            return self.fs.read(self.absolute(path), **_point_in_time(revision))
        except NotFound:
            return None

    def read_range(self, path: str, start: int, stop: int) -> bytes:
        return self.fs.read(self.absolute(path), start=start, stop=stop)

    def open(self, path: str) -> IO[bytes]:
        return self.fs.open(self.absolute(path), "rb")

    def sizes(self) -> dict[str, int]:
        entries = self.fs.list(self.root, recursive=True)
        return {entry.path.removeprefix(f"{self.root}/"): entry.size for entry in entries if entry.type == "file"}

    def write(self, path: str, content: bytes) -> None:
        self.fs.write(self.absolute(path), content)

    def write_public(self, path: str, content: bytes) -> None:
        self.fs.write(self.absolute(path), content, public=True)

    def set_public(self, path: str, *, is_public: bool) -> None:
        self.fs.shares.set_public(self.absolute(path), is_public)

    def configure_bucket(self, settings: BucketSettings) -> None:
        """Set the tags and the CORS rule."""
        cors = None
        if settings.cors_origin is not None:  # not imported by name, because the checker also runs with release 0.2.0
            cors = [raftfs.CorsRule(origins=[settings.cors_origin], methods=["GET"])]
        self.fs.buckets.set(self.root, tags=settings.tags, cors=cors)

    def bucket_settings(self) -> BucketSettings:
        bucket = self.fs.buckets.show(self.root)
        return BucketSettings(bucket.versioning == "Enabled", bucket.tags, bucket.cors and bucket.cors[0].origins[0])

    def put(self, path: str, content: bytes) -> None:
        local = self._scratch / "upload"
        local.write_bytes(content)
        self.fs.put(local, self.absolute(path))

    def append(self, path: str, data: bytes) -> None:
        self.fs.append(self.absolute(path), data)

    def patch(self, path: str, offset: int, data: bytes) -> None:
        file = self.absolute(path)
        parts = [Slice(file, 0, offset), data]
        if offset + len(data) < self.fs.stat(file).size:
            parts.append(Slice(file, offset + len(data)))
        self.fs.compose(file, parts)

    def copy(self, source: str, target: str) -> None:
        self.fs.copy(self.absolute(source), self.absolute(target), replace=True)

    def rename(self, source: str, target: str) -> None:
        self.fs.rename(self.absolute(source), self.absolute(target), replace=True)

    def remove(self, path: str) -> None:
        self.fs.remove(self.absolute(path), recursive=True)

    def undelete(self, path: str, revision: int | None = None) -> None:
        self.fs.trash.restore(self.absolute(path), replace=revision is not None, **_point_in_time(revision))

    def restore(self, revision: int) -> bool:
        """Return whether all paths were restored."""
        return not self.fs.snapshots.restore(self.root, revision=revision).failed


def _point_in_time(revision: int | None) -> dict[str, Any]:
    return {"revision" if IS_OLDER_RELEASE else "at": revision}
