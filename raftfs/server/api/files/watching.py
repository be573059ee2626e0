"""``/v1/watch`` streams changes as server-sent events. ``/v1/bookmark`` returns the current position in history."""

from collections.abc import AsyncGenerator
from contextlib import AsyncExitStack, aclosing
from typing import Any, Final

import msgspec

from raftfs.common import paths
from raftfs.common.http import Request, Response, header_names, json_response
from raftfs.errors import Diverged, InvalidRequest, Overloaded, Pruned
from raftfs.limits import REVISIONS_MAX
from raftfs.models import Bookmark
from raftfs.server.api.protocol.authors import author_json
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.parameters import FLAG_SCHEMA, PATH_SCHEMA, REVISION, int_schema
from raftfs.server.service.files.watches import Watch
from raftfs.server.service.options import ReadOptions
from raftfs.server.state import Change, Event, Reader
from raftfs.server.state.queries.events import MovedOutOfWatchedTree
from raftfs.server.state.reads.position import read_timeline_id_at, require_on_timeline

_RECONNECT_DELAY_MS: Final = 500  # for browsers
_SSE_HEADERS: Final = {
    "Content-Type": "text/event-stream",
    "Cache-Control": "no-store",
    "X-Accel-Buffering": "no",  # stops nginx from buffering events
}
_encode_json: Final = msgspec.json.Encoder().encode
_TIMELINE: Final = Parameter(
    "timeline",
    "The timeline that was returned together with the `since` revision. The request is rejected if the cluster's "
    "history has diverged from it.",
    {"type": "string", "pattern": "^[0-9a-f]{32}$"},
)


class WatchRoute(RouteGroup):
    @operation(
        "GET /v1/bookmark",
        "Get the current position in the cluster's history, and optionally verify an earlier one.",
        text="A client that keeps local state, such as a sync client, calls this before it deletes or overwrites "
        "anything based on that state.",
        query=(
            Parameter("since", "The revision of an earlier bookmark.", int_schema()),
            _TIMELINE,
            Parameter("at", "Get the bookmark of this revision instead of the current one.", int_schema()),
        ),
        responses={200: ResponseSpec("The current position.", Bookmark)},
        raises=(Diverged,),
    )
    async def bookmark(self, request: Request) -> Response:
        since, timeline = request.query.get("since"), _parse_timeline_id(request)
        await self.service.read_gate.authorize_and_wait(None, ReadOptions(timeout_s=request.remaining_s()))
        reader = self.service.reader
        with reader.transaction():
            self.service.access.require_valid_credentials(reader)
            if since is not None:
                reader.run_query(require_on_timeline, since, timeline)
            if (revision := request.query.get("at")) is None:
                revision = reader.revision()
            else:
                reader.run_query(require_on_timeline, revision, None)
            return json_response({"revision": revision, "timeline": reader.run_query(read_timeline_id_at, revision)})

    @operation(
        "GET /v1/watch",
        "Stream every change below a path, exactly once and in order.",
        text="The response is an open-ended stream of server-sent events. Each event's `id` is a revision, and its "
        "data is a `WatchEvent`, except in the first event, `begin`, which has only the `revision`.",
        query=(
            Parameter("prefix", "Watch this path and everything below it.", PATH_SCHEMA | {"default": "/"}),
            Parameter(
                "since", "Start after this revision. By default, the stream starts with the next change.", int_schema()
            ),
            _TIMELINE,
            Parameter(
                "progress", "Also report, without delay, revisions that changed nothing below the path.", FLAG_SCHEMA
            ),
        ),
        headers=(
            Parameter(
                header_names.LAST_EVENT_ID,
                "The ID of the last event received. Overrides `since`.",
                {"type": "string", "pattern": "^[0-9]{1,18}$"},
            ),
        ),
        responses={200: ResponseSpec("The event stream.", _SSE_HEADERS["Content-Type"], (REVISION,))},
        raises=(Pruned, Diverged, Overloaded),
    )
    async def watch(self, request: Request) -> Response:
        # A reconnecting browser repeats the original query, and sends the ID of its last event in a header.
        is_resumed = bool(request.headers.get(header_names.LAST_EVENT_ID))
        since = (
            request.parse_integer_header(header_names.LAST_EVENT_ID, REVISIONS_MAX)
            if is_resumed
            else request.query.get("since")
        )
        prefix, progress = request.query.get("prefix") or paths.ROOT, request.query.get("progress")
        timeline = None if is_resumed else _parse_timeline_id(request)
        watching = self.service.watches.watch(prefix, since, request.remaining_s(), timeline, progress=progress)
        async with AsyncExitStack() as stack:
            watch = await stack.enter_async_context(watching)
            stream = _stream_events(watch, self.service.reader, stack.pop_all())
            return Response(stream, headers={**_SSE_HEADERS, header_names.REVISION: str(watch.revision)})


def _parse_timeline_id(request: Request) -> str | None:
    timeline: str | None = request.query.get("timeline")
    if timeline is not None and "since" not in request.query:
        raise InvalidRequest("query parameter 'timeline' requires 'since', the revision that was returned with it")
    return timeline


async def _stream_events(watch: Watch, reader: Reader, stack: AsyncExitStack) -> AsyncGenerator[bytes]:
    """Yield the server-sent events. Closing the generator closes ``stack``, which ends the watch."""
    async with stack, aclosing(watch.events()) as found:
        timeline = reader.run_query(read_timeline_id_at, watch.revision)
        begin = _encode_json({"revision": watch.revision})
        yield b"retry: %d\nevent: begin\n%sdata: %s\n\n" % (
            _RECONNECT_DELAY_MS,
            _encode_watch_position(watch.revision, timeline),
            begin,
        )
        async for events in found:
            before, timeline = timeline, reader.run_query(read_timeline_id_at, watch.revision)
            blocks = [
                _encode_event(
                    event, timeline if timeline == before else reader.run_query(read_timeline_id_at, event.revision)
                )
                for event in events
            ]
            if not events or events[-1].revision != watch.revision:
                # A browser remembers an ID without data, but does not dispatch an event for it.
                blocks.append(b":\n%s\n" % _encode_watch_position(watch.revision, timeline))
            yield b"".join(blocks)


def _encode_watch_position(revision: int, timeline: str | None) -> bytes:
    """Return the server-sent event fields from which a client resumes a watch. Browsers ignore ``timeline``."""
    return b"id: %d\n" % revision + (b"" if timeline is None else b"timeline: %s\n" % timeline.encode())


def _encode_event(event: Event, timeline: str | None) -> bytes:
    """Encode one server-sent event whose data is a ``raftfs.models.WatchEvent``."""
    changes = [change_json(change) for change in event.changes]
    data = _encode_json(
        {"revision": event.revision, "time_ms": event.time_ms, "changes": changes, "timeline": timeline}
    )
    return b"id: %d\ndata: %s\n\n" % (event.revision, data)


def change_json(change: Change) -> dict[str, Any]:
    fields: dict[str, Any] = {"change": change.kind, "path": change.path, "from": change.source}
    fields["replaced"] = change.replaced
    if change.author is not None:
        fields["author"] = author_json(change.author)
    if change.version_id:
        fields["version_id"] = change.version_id
    if change.is_public:
        fields["public"] = True
    if isinstance(change, MovedOutOfWatchedTree):
        fields["moved_out"] = True
    if change.kind == "reset":
        return fields | {"type": None, "size": None, "revision": None}
    kind = "directory" if change.is_directory else "file"
    return fields | {"type": kind, "size": change.size, "revision": change.revision}
