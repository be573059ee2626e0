"""Uploads file contents that are too large for a request in advance, so that the request can name them instead."""

from collections import Counter
from dataclasses import dataclass, field
from typing import Final, Self

from raftfs import limits, models
from raftfs.client.http.body import BytesBody, SeekableBody
from raftfs.client.http.request import Request
from raftfs.client.http.resume import ResumableUpload
from raftfs.client.http.transport import Transport
from raftfs.client.http.uploading.private_uploads import PrivateUploads, send_staging_request
from raftfs.common import paths
from raftfs.common.net.tokens import part_name
from raftfs.common.protocol.headers import EXACT_COPY
from raftfs.common.protocol.upload_names import Owner
from raftfs.errors import DeadlineExceeded, Unavailable

_NO_CONTENT: Final = frozenset({204})
_BATCHED_BYTES_MAX: Final = limits.UPLOADS_TOGETHER_BYTES_MAX // 4


@dataclass
class _UploadBatch:
    """The paths and contents of small files that share one request. Each becomes an upload named after the batch."""

    name: str
    contents: list[tuple[str, bytes]] = field(default_factory=list)

    def can_add(self, data: bytes) -> bool:
        size = len(data) + sum(len(content) for _, content in self.contents)
        return len(self.contents) < limits.UPLOADS_TOGETHER_MAX and size <= limits.UPLOADS_TOGETHER_BYTES_MAX


class ContentStager:
    """Uploads file contents ahead of the request that commits them. In ``async with``, call ``send`` for each file,
    then ``flush_last_batch``, then send that request. If the block fails, the uploads are discarded. ``timeout_s``
    limits each upload. ``is_exact_copy``: that request is exempt from quotas."""

    def __init__(
        self,
        transport: Transport,
        owner: Owner | None = None,
        *,
        timeout_s: float | None = None,
        is_exact_copy: bool = False,
    ) -> None:
        self._headers = {EXACT_COPY: "true"} if is_exact_copy else {}
        self._timeout_s = timeout_s
        self._transport = transport
        self._uploads = PrivateUploads(transport, owner)
        self._resumable_names: list[str] = []
        self._batch: _UploadBatch | None = None
        self._batched_paths: dict[str, str] = {}  # directory → one of its batched files
        self._uncharged_bytes = Counter[str]()  # directory → its batched bytes, minus the batches sent under its path

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        if _is_rejection(error):
            for name in self._resumable_names:
                self._uploads.add(name)
        await self._uploads.__aexit__(kind, error, trace)

    async def send(self, path: str, body: SeekableBody, name: str | None = None) -> str:
        """Upload ``body``, or batch it until ``flush_last_batch``, and return its upload name. With a ``name``, a large
        body can be resumed by another process, so its upload is discarded only after a rejection."""
        if body.size > _BATCHED_BYTES_MAX and name is not None:
            self._resumable_names.append(name)
            return await self._send_unbatched(path, body, ResumableUpload(name))
        if body.size > _BATCHED_BYTES_MAX:
            return await self._send_unbatched(path, body, ResumableUpload.unstarted(self._uploads.add()))
        data, full = b"".join([chunk async for chunk in body.chunks()]), None
        if self._batch is None or not self._batch.can_add(data):
            full = self._batch
            self._batch = _UploadBatch(self._uploads.add())
        name = part_name(self._batch.name, len(self._batch.contents))
        self._batch.contents.append((path, data))
        if full is not None:
            await self._send_batch(full)
        return name

    async def flush_last_batch(self) -> None:
        if self._batch is not None:
            await self._send_batch(self._batch)

    async def _send_unbatched(self, path: str, body: SeekableBody, upload: ResumableUpload) -> str:
        request = Request(
            "PUT",
            "/v1/uploads",
            _NO_CONTENT,
            {"path": path},
            self._headers,
            body,
            mutation=True,
            is_transfer=True,
            upload=upload,
            timeout_s=self._timeout_s,
        )
        await send_staging_request(self._transport, request)
        return upload.name

    def _choose_batch_path(self, batch: _UploadBatch) -> str:
        """A whole batch counts toward the quotas of one path. Choose it so that each directory gets about its share."""
        for path, data in batch.contents:
            directory = paths.split(path)[0]
            self._batched_paths[directory] = path
            self._uncharged_bytes[directory] += len(data)
        [(chosen, _)] = self._uncharged_bytes.most_common(1)
        self._uncharged_bytes[chosen] -= sum(len(data) for _, data in batch.contents)
        return self._batched_paths[chosen]

    async def _send_batch(self, batch: _UploadBatch) -> None:
        sizes = ",".join(str(len(data)) for _, data in batch.contents)
        query = {"path": self._choose_batch_path(batch), "upload": batch.name, "sizes": sizes}
        body = BytesBody(b"".join(data for _, data in batch.contents))
        request = Request(
            "PUT",
            "/v1/uploads",
            _NO_CONTENT,
            query,
            self._headers,
            body,
            mutation=True,
            is_transfer=True,
            timeout_s=self._timeout_s,
        )
        await send_staging_request(self._transport, request)


async def copy_to_upload(transport: Transport, name: str, path: str, source: models.transactions.FilePart) -> None:
    """Make the upload ``name`` hold a range of a file version, without transferring it. Raises Pruned or Conflict if
    that version is gone."""
    fields = source.model_dump(include={"revision", "version", "offset", "length"}, exclude_none=True)
    query = {"upload": name, "path": path, "source": str(source.path)}
    query |= {f"source_{field}": str(value) for field, value in fields.items()}
    request = Request("PUT", "/v1/uploads", _NO_CONTENT, query, mutation=True, is_transfer=True)
    await send_staging_request(transport, request)


def _is_rejection(error: BaseException | None) -> bool:
    if not isinstance(error, Exception) or isinstance(error, Unavailable | DeadlineExceeded):
        return False
    return getattr(error, "outcome", "not_applied") == "not_applied"
