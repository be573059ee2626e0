"""Sends a gateway's long downloads to the member on its machine, and all others by the usual route."""

import asyncio
import time
from dataclasses import replace
from http import HTTPStatus
from typing import Final

from raftfs.client.http.request import Request
from raftfs.client.http.retry import AttemptFailure
from raftfs.client.http.transport import Consumer, Transport, exceeds_frame
from raftfs.common.outgoing.local_member import is_worth_moving
from raftfs.common.outgoing.sessions import NodeResponse, response_url
from raftfs.errors import TooManyRequests

LOCAL_MEMBER_WAIT_S: Final = 2.0  # for the member on the same machine to start a download; then the leader serves it


async def send_download[T](transport: Transport, request: Request, consume: Consumer[T]) -> T:
    """Like ``Transport.send``, for the GET of a file. ``consume`` must not read the body, nor return None."""
    url = _local_member_url(transport)
    if url is None:
        return await transport.send(request, consume)
    result = None
    if exceeds_frame(request.headers.get("Range", "")):
        # This only keeps the leader's URL current, which local reads need even if all requests are such ranges.
        channel = transport.channel
        await channel.router.choose_member_url(request, channel.failover.url, transport.options.deadline_s)
    else:
        result = await _read_unless_long(transport, request, consume, url)
    if result is None:
        result = await _try_local_member(transport, request, consume, url)
    if result is None:
        result = await transport.send(request, consume)
    return result


def _local_member_url(transport: Transport) -> str | None:
    channel = transport.channel
    if not channel.profile.prefers_local_member:
        return None
    url = channel.failover.members.local_member_url
    if url is None or url == channel.router.cached_leader_url:
        return None
    return url if transport.credentials.current().may_send_to(url) else None


async def _read_unless_long[T](
    transport: Transport, request: Request, consume: Consumer[T], local_url: str
) -> T | None:
    async def consume_unless_long(response: NodeResponse) -> T | None:
        is_served_locally = response.status != 0 and response_url(response).startswith(f"{local_url}/")
        if is_served_locally or not is_worth_moving(response):
            return await consume(response)
        response.close()
        return None

    return await transport.send(replace(request, ok_statuses=request.ok_statuses | {0}), consume_unless_long)


async def _try_local_member[T](transport: Transport, request: Request, consume: Consumer[T], url: str) -> T | None:
    """Return None if another node may do better. Raises the errors that every node would report."""
    member = transport.channel.failover.members.local_member
    sent_s = time.monotonic()
    try:
        async with asyncio.timeout(LOCAL_MEMBER_WAIT_S):
            result = await transport.send_once(url, request, consume)
    except TimeoutError:
        member.record_failure(url, sent_s, "timed out")
        return None
    except AttemptFailure as failure:
        if not failure.attempt.retryable and failure.error.status < HTTPStatus.INTERNAL_SERVER_ERROR:
            raise failure.error from None
        if not isinstance(failure.error, TooManyRequests):  # one caller's limit must not cost the others their route
            member.record_failure(url, sent_s, failure.error.detail)
        return None
    member.record_success(url)
    return result
