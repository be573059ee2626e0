"""Sends the requests of ``write`` and ``append``. Large contents go through an upload, which any server can finish."""

import time
from dataclasses import replace
from functools import partial

from raftfs import limits
from raftfs.client.api.listing import ListingMixin
from raftfs.client.callbacks import wait_for_callbacks
from raftfs.client.http import encoding
from raftfs.client.http.body import Body, SeekableBody
from raftfs.client.http.download import enforce_call_timeout
from raftfs.client.http.pauses import retry_after_pause
from raftfs.client.http.request import Request
from raftfs.client.http.resume import ResumableUpload
from raftfs.common.net.tokens import make_key
from raftfs.errors import DeadlineExceeded
from raftfs.models import Entry
lazy from raftfs.client.http.uploading.buffered_upload import BufferedUpload, StagedBody
lazy from raftfs.client.http.uploading.private_uploads import PrivateUploads


async def send_stream(client: ListingMixin, request: Request, stream: Body, upload: BufferedUpload) -> Entry:
    """Read a stream to its end, and then send ``request`` with its data. The request's timeout covers both."""
    started_s = time.monotonic()
    async with upload:
        try:
            async with enforce_call_timeout(request.timeout_s):
                body = await stage_stream(stream, upload)
        except DeadlineExceeded as error:
            error.outcome = error.outcome or "not_applied"
            raise
        if request.timeout_s is not None:
            left_s = request.timeout_s - (time.monotonic() - started_s)
            request = replace(request, timeout_s=max(left_s, limits.CLIENT_RETRY_DELAY_S_MIN))
        return await send_body(client, replace(request, body=body), body, checksum=upload.has_checksum)


async def stage_stream(stream: Body, upload: BufferedUpload) -> SeekableBody:
    """Read a stream to its end, and return the body that commits its data."""
    async for chunk in stream.chunks():
        await upload.append(chunk)
        stream.on_progress(upload.size)
        await wait_for_callbacks()
    return await upload.finish()


async def send_body(client: ListingMixin, request: Request, body: Body, *, checksum: bool) -> Entry:
    """Send ``request``, a PUT or PATCH of a file, whose ``body`` can be sent more than once."""
    if checksum:
        sha256 = body.sha256 if isinstance(body, StagedBody) else await encoding.compute_sha256(body.chunks())
        assert sha256 is not None, "a file with a checksum is not patched"
        request = replace(request, headers={**request.headers, **encoding.digest_header(sha256)})
    if isinstance(body, StagedBody):
        return await _commit_upload(client, replace(request, is_transfer=True, upload=body.upload), body)
    if body.size is not None and body.size <= limits.BUFFERED_BODY_BYTES_MAX:
        return await client._fetch_json(request, Entry)
    request = replace(request, is_transfer=True)
    if request.method != "PUT" or not isinstance(body, SeekableBody):
        return await _transfer(client, request)
    if body.upload is not None:
        return await _transfer(client, replace(request, upload=body.upload))
    async with PrivateUploads(client._transport) as uploads:
        return await _transfer(client, replace(request, upload=ResumableUpload.unstarted(uploads.add())))


async def _transfer(client: ListingMixin, request: Request) -> Entry:
    return await retry_after_pause(request, partial(client._fetch_json, request, Entry), client.options.deadline_s)


async def _commit_upload(client: ListingMixin, request: Request, body: StagedBody) -> Entry:
    request = replace(request, headers={**request.headers, "Idempotency-Key": make_key()})
    send = partial(client._fetch_json, request, Entry)
    return await retry_after_pause(request, send, client.options.deadline_s, applies_once=True)
