"""``AsyncClient.compose``, which builds a file from parts of other files without uploading their data again."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final, TypeAlias, cast

from raftfs import limits, models
from raftfs.client.api import transfer
from raftfs.client.api.base import BaseClientMixin
from raftfs.client.api.leases import HeldLease
from raftfs.client.api.moments import reject_revision_with_at
from raftfs.client.argument_types import wrong_type
from raftfs.client.http import encoding
from raftfs.client.http.body import Bytes, BytesBody, SeekableBody
from raftfs.client.http.encoding import Ack
from raftfs.client.http.request import json_request
from raftfs.client.http.responses import adding_hints_to_errors, translate_if_absent_failure
from raftfs.common import paths
from raftfs.common.paths import StorePath
from raftfs.common.protocol.headers import IN_PLACE
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.models import Entry, ObjectLockRequest
from raftfs.models.validation import build_model
lazy from raftfs.client.api.staging import ContentStager

PATCH_PARTS_MAX: Final = 256  # with more parts, a client inlines less data, to leave space for the list of parts


@dataclass(frozen=True)
class Slice:
    """A byte range of a file in the store, for use as a part in ``compose``."""

    path: StorePath
    offset: int = 0
    """The offset of the first byte."""
    length: int | None = None
    """The number of bytes. None means up to the end of the file."""
    revision: StoreRevision | None = None
    """The revision at which the file is read, as for ``read``. Without it and ``at``, the part is the version that is
    current when ``compose`` commits."""
    version: FileRevision | None = None
    """The ``entry.revision`` that the file must have. If the slice selects another version, Conflict is raised."""
    at: StoreRevision | None = None
    """The revision of the store at which the file is read. Unlike ``revision``, it is never taken for a file's own."""


@dataclass(frozen=True)
class Held:
    """The data of an upload (``PUT /v1/uploads``), for use as a part in ``compose``. The upload is consumed when the
    file is created."""

    upload: str
    """The name of the upload."""


Part: TypeAlias = StorePath | Slice | Held | Bytes | SeekableBody


def to_file_part(part: Part) -> models.transactions.FilePart:
    """Convert a part to its JSON model. The part's data must be in the store, or small enough to send inline."""
    if isinstance(part, (bytes, bytearray, memoryview)):
        return models.transactions.FilePart(data=bytes(part))
    if isinstance(part, Held):
        return build_model(models.transactions.FilePart, upload=part.upload)
    part = part if isinstance(part, Slice) else Slice(cast("StorePath", part))
    reject_revision_with_at(part.revision, part.at)
    return build_model(
        models.transactions.FilePart,
        path=paths.normalize(part.path),
        offset=part.offset,
        length=part.length,
        revision=part.revision if part.at is None else part.at,
        version=part.version,
        unambiguous=(part.revision is not None and part.version is None) or None,
    )


def _find_new_bodies(parts: list[Part]) -> dict[int, SeekableBody]:
    """Return the parts whose data is not in the store yet, by their index."""
    bodies = dict[int, SeekableBody]()
    for number, part in enumerate(parts):
        if isinstance(part, SeekableBody):
            bodies[number] = part
        elif isinstance(part, (bytes, bytearray, memoryview)):
            bodies[number] = BytesBody(part)
    return bodies


async def _inline_or_upload_parts(
    parts: list[Part], target: str, stager: ContentStager
) -> list[models.transactions.FilePart]:
    """Convert the parts of the file ``target`` to their JSON models. New data is uploaded unless all of it is small."""
    new_bodies = _find_new_bodies(parts)
    inline_max = limits.PATCH_BYTES_MAX if len(parts) <= PATCH_PARTS_MAX else limits.INLINE_BYTES_MAX
    inline = sum(body.size for body in new_bodies.values()) <= inline_max
    file_parts = {number: to_file_part(part) for number, part in enumerate(parts) if number not in new_bodies}

    async def add_part(number: int) -> None:
        body = new_bodies[number]
        if inline or not body.size:
            file_parts[number] = models.transactions.FilePart(data=b"".join([chunk async for chunk in body.chunks()]))
        else:
            file_parts[number] = models.transactions.FilePart(upload=await stager.send(target, body))
        body.on_progress(body.size)  # the stager reports no progress for batched contents

    if inline:  # nothing is uploaded, so tasks would only add latency
        for number in new_bodies:
            await add_part(number)
    else:
        await transfer.for_each(new_bodies, add_part, limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT)
        await stager.flush_last_batch()
    return [file_parts[number] for number in range(len(parts))]


class ComposeMixin(BaseClientMixin):
    async def compose(
        self,
        path: StorePath,
        parts: Iterable[Part],
        *,
        if_absent: bool = False,
        if_match: FileRevision | None = None,
        content_type: str | None = None,
        metadata: Mapping[str, str] | None = None,
        parents: bool = False,
        ack: Ack = "quorum",
        in_place: bool = False,
        object_lock: ObjectLockRequest | None = None,
        public: bool = False,
        lease: HeldLease | None = None,
        timeout: float | None = None,
    ) -> Entry:
        """Create or replace a file by concatenating ``parts``. Each part is the path of a file in the store, a
        ``Slice`` of such a file, or new bytes.

        ``fs.compose("/log", ["/log", "/log.1"])`` joins two files, and ``fs.compose("/disk", [Slice("/disk", 0, at),
        new, Slice("/disk", at + len(new))], in_place=True)`` overwrites a byte range. Data that is already in the store
        is not transferred, and little of it is rewritten. The source files are read atomically with the creation of the
        new version.

        The other arguments and errors are the same as for ``write``. Also raises InvalidRequest if a ``Slice`` extends
        beyond the end of its file, and Conflict if it selects a version other than its ``version``.
        """
        if isinstance(parts, (str, bytes)):
            raise TypeError(f"parts must be a list, such as [{parts!r}]")
        if not hasattr(parts, "__iter__") and not hasattr(parts, "__getitem__"):
            raise wrong_type("parts", "a list", parts)
        target = paths.normalize_file_target(path)
        async with ContentStager(self._transport, timeout_s=timeout) as stager:
            file_parts = await _inline_or_upload_parts(list(parts), target, stager)
            request = build_model(
                models.transactions.ComposeRequest,
                path=target,
                parts=file_parts,
                content_type=content_type,
                metadata=encoding.check_metadata(metadata),
                if_match=if_match,
                if_absent=if_absent,
                parents=parents,
                object_lock=object_lock,
                public=public or None,
            )
            query = encoding.ack_query_params(ack)
            headers = encoding.condition_headers(None, lease=lease)
            if in_place:
                headers[IN_PLACE] = "true"
            sent = json_request("POST", "/v1/compose", request, timeout, query=query, headers=headers)
            with (
                translate_if_absent_failure(if_absent, target),
                adding_hints_to_errors(no_directory="pass parents=True to create it"),
            ):
                return await self._fetch_json(sent, Entry)
