"""``fs.admin.uploads``. An S3 multipart upload counts as one upload, with its parts."""

import builtins
from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from raftfs import limits
from raftfs.client.api.namespace import Namespace, call
from raftfs.client.api.transfer import for_each
from raftfs.client.http.uploading.private_uploads import delete_upload
from raftfs.common import paths
from raftfs.common.paths import StorePath
from raftfs.common.protocol.upload_names import multipart_id_of_part, multipart_name
from raftfs.models import UploadEntry, UploadList


class UnfinishedUpload(NamedTuple):
    """An upload that has received data, but has not become a file yet."""

    path: str
    bytes: int
    """The number of bytes received so far."""
    idle_s: int
    """The time since it last received data."""
    expires_ms: int
    is_multipart: bool
    names: tuple[str, ...]
    """Its names in the store, which let a client write to it. A multipart upload's own precedes those of its parts."""


class Uploads[C](Namespace[C]):
    """The unfinished uploads of all clients, including S3 multipart uploads."""

    @call
    async def list(self, path: StorePath = "/", *, timeout: float | None = None) -> builtins.list[UnfinishedUpload]:
        """Return the unfinished uploads to ``path`` or below it, largest first. ``timeout`` applies to each page."""
        groups: dict[str, list[UploadEntry]] = {}
        after: str | None = ""
        while after is not None:
            query = {"path": paths.normalize(path), "after": after, "limit": limits.PAGE_ENTRIES_MAX}
            page = await self._get("/v1/uploads", UploadList, timeout, **query)
            for entry in page.uploads:
                multipart_id = multipart_id_of_part(entry.name)
                name = entry.name if multipart_id is None else multipart_name(multipart_id)
                groups.setdefault(name, []).append(entry)
            after = page.next
        found = [_combine(name, entries) for name, entries in groups.items()]
        return sorted(found, key=lambda upload: (-upload.bytes, upload.path))

    @call
    async def abort(self, uploads: Sequence[UnfinishedUpload]) -> None:
        """Abort uploads that ``list`` has returned, so that they cannot be resumed. No file is changed."""
        delete = partial(delete_upload, self._client._transport)
        # A multipart upload ends before its parts do, so S3 never lists it with parts missing.
        await for_each([upload.names[0] for upload in uploads], delete, limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT)
        parts = [name for upload in uploads for name in upload.names[1:]]
        await for_each(parts, delete, limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT)


def _combine(name: str, entries: Sequence[UploadEntry]) -> UnfinishedUpload:
    return UnfinishedUpload(
        path=entries[0].path,
        bytes=sum(entry.offset for entry in entries),
        idle_s=min(entry.idle_s for entry in entries),
        expires_ms=min(entry.expires_ms for entry in entries),
        is_multipart=name.startswith(multipart_name("")),
        names=tuple(sorted((entry.name for entry in entries), key=lambda each: each != name)),
    )
