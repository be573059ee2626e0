"""Lists and aborts unfinished uploads for ``raftfs uploads``. An S3 multipart upload counts as one, with its parts."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from raftfs import limits, paths
from raftfs.client.api.transfer import for_each
from raftfs.client.http.private_uploads import delete_upload
from raftfs.client.http.request import Request
from raftfs.models import UploadEntry, UploadList
from raftfs.net.upload_names import multipart_id_of_part, multipart_name

if TYPE_CHECKING:
    from raftfs.client.async_client import AsyncClient


@dataclass(frozen=True, slots=True)
class UnfinishedUpload:
    path: str
    bytes: int  # received so far
    idle_s: int | None  # the time since any of it last received data; None from a node before release 0.3.1
    expires_ms: int
    is_multipart: bool
    names: tuple[str, ...]  # of its uploads in the store; a multipart upload's own comes before those of its parts


async def list_uploads(client: AsyncClient, path: str) -> list[UnfinishedUpload]:
    """Return the uploads to ``path`` or below it, largest first."""
    groups: dict[str, list[UploadEntry]] = {}
    after: str | None = ""
    while after is not None:
        query = {"path": paths.normalize(path), "after": after, "limit": str(limits.PAGE_ENTRIES_MAX)}
        page = await client._fetch_json(Request("GET", "/v1/uploads", query=query), UploadList)
        for entry in page.uploads:
            multipart_id = multipart_id_of_part(entry.name)
            name = entry.name if multipart_id is None else multipart_name(multipart_id)
            groups.setdefault(name, []).append(entry)
        after = page.next
    found = [_combine(name, entries) for name, entries in groups.items()]
    return sorted(found, key=lambda upload: (-upload.bytes, upload.path))


def _combine(name: str, entries: Sequence[UploadEntry]) -> UnfinishedUpload:
    idle_times_s = [entry.idle_s for entry in entries if entry.idle_s is not None]
    return UnfinishedUpload(
        path=entries[0].path,
        bytes=sum(entry.offset for entry in entries),
        idle_s=min(idle_times_s) if len(idle_times_s) == len(entries) else None,
        expires_ms=min(entry.expires_ms for entry in entries),
        is_multipart=name.startswith(multipart_name("")),
        names=tuple(sorted((entry.name for entry in entries), key=lambda each: each != name)),
    )


async def abort_uploads(client: AsyncClient, uploads: Sequence[UnfinishedUpload]) -> None:
    """Abort uploads. A multipart upload ends before its parts do, so it is never listed by S3 with parts missing."""

    async def delete(name: str) -> None:
        await delete_upload(client._transport, name)

    await for_each([upload.names[0] for upload in uploads], delete, limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT)
    parts = [name for upload in uploads for name in upload.names[1:]]
    await for_each(parts, delete, limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT)
