"""MinIO's ListenBucketNotification and ListenNotification: an endless response with one line of JSON per event.

Each listener has its own watch, which its access key opens, so the nodes decide which changes it sees and end the watch
when the key is revoked. Events are read only as fast as the client receives them, so a slow one needs no queue.
"""

import time
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import aclosing, contextmanager
from typing import Final

import msgspec

from raftfs.common import paths, permissions
from raftfs.common.buckets import is_bucket_path
from raftfs.common.http.response import EndlessResponse, Response
from raftfs.common.revisions import StoreRevision
from raftfs.common.workers import per_worker
from raftfs.interfaces.s3.bucket_settings import BucketSettings
from raftfs.interfaces.s3.call import S3Call, bucket_path, directory_for_key_prefix
from raftfs.interfaces.s3.notify import rules
from raftfs.interfaces.s3.notify.changes import changed_paths, object_changes
from raftfs.interfaces.s3.notify.events import S3Event, describe_change, minio_record
from raftfs.interfaces.s3.protocol.errors import S3Error
from raftfs.interfaces.s3.protocol.request import is_bucket_name
from raftfs.models import WatchEvent
from raftfs.models.buckets import BUCKET_EVENTS, find_unsupported_event

S3_LISTENER_KEEP_ALIVE_S: Final = 1.0  # the shortest interval of the empty records that a listener gets

_KEEP_ALIVE: Final = b'{"Records":null}\n'
_HEADERS: Final = {"Content-Type": "text/event-stream", "Cache-Control": "no-store", "X-Accel-Buffering": "no"}
_CONFIGURATION_ID: Final = "Config"  # as on MinIO

_listeners: Final = Counter[str | None]()  # of this process, by the name of their key


async def listen(call: S3Call) -> Response:
    subscription = _parse_subscription(call)
    if call.bucket:
        await call.require_bucket()
    stream = _stream(call, subscription)
    await anext(stream)  # opens the watch, while an error can still become an S3 response
    return EndlessResponse(stream, headers=_HEADERS)


def _parse_subscription(call: S3Call) -> rules.Subscription:
    query = call.request.query
    events = [value for name, value in query.pairs if name == "events"]
    if (unsupported := find_unsupported_event([one for one in events if one not in BUCKET_EVENTS])) is not None:
        message = f"A specified event is not supported for notifications. {rules.explain_unsupported(unsupported)}"
        raise S3Error("InvalidArgument", message)  # begins with MinIO's text
    return rules.Subscription(events, query.get_text("prefix"), query.get_text("suffix"))


@contextmanager
def _counting_listener(owner: str | None, listeners_max: int) -> Iterator[None]:
    """Raise SlowDown if the owner already has as many listeners as remain free, so that it cannot take them all."""
    if _listeners[owner] >= listeners_max - _listeners.total():
        raise S3Error("SlowDown", "This gateway has reached its limit of event listeners for this access key")
    _listeners[owner] += 1
    try:
        yield
    finally:
        _listeners[owner] -= 1
        if not _listeners[owner]:
            del _listeners[owner]


async def _stream(call: S3Call, subscription: rules.Subscription) -> AsyncGenerator[bytes]:
    """Yield an empty piece once the watch is open, and then the response. If events would be lost, for example because
    they were pruned, the error aborts the response."""
    top = paths.ROOT
    if call.bucket:
        top = directory_for_key_prefix(call.bucket, subscription.prefix.partition("*")[0]) or call.bucket_path
    with _counting_listener((await call.store.auth.whoami()).name, per_worker(call.settings.listeners_max)):
        start = await call.store.history.bookmark()
        async with aclosing(call.store._watch_with_bookmarks(top, start)) as steps:
            position, changes = await anext(steps)
            yield b""
            yield _KEEP_ALIVE
            before = start.revision
            sent_s = time.monotonic()
            while True:  # the watch has a step every few seconds, even without changes
                async for line in _lines(call, subscription, before, changes):
                    yield line
                    sent_s = time.monotonic()
                if time.monotonic() - sent_s >= S3_LISTENER_KEEP_ALIVE_S:
                    yield _KEEP_ALIVE
                    sent_s = time.monotonic()
                before = position.revision
                position, changes = await anext(steps)


async def _lines(
    call: S3Call, subscription: rules.Subscription, before: StoreRevision, changes: list[WatchEvent]
) -> AsyncIterator[bytes]:
    """Yield a line for each matching event among the ``changes`` that follow the revision ``before``."""
    grants = None
    settings = dict[str, BucketSettings]()
    for source in changes:
        async for event in _events(call, subscription, settings, before, source):
            if not rules.matches_event(subscription, event.name):
                continue
            if grants is None:  # they can change while the client listens
                grants = (await call.store.auth.whoami()).grants
            may_read = event.entry is not None and permissions.allows(grants, "get", event.entry.path)
            record = minio_record(event, call.settings.region, _CONFIGURATION_ID, with_metadata=may_read)
            yield msgspec.json.encode({"Records": [record]}) + b"\n"
        before = source.revision


async def _events(
    call: S3Call,
    subscription: rules.Subscription,
    settings: dict[str, BucketSettings],
    before: StoreRevision,
    source: WatchEvent,
) -> AsyncIterator[S3Event]:
    """Yield the events of one change. ``settings`` caches those of the buckets, by name."""
    # The watch has only paths that the key may list, but the key may be unable to read them at an earlier revision.
    store = call.gateway_store
    for event in _bucket_events(source, rules.BUCKET_CREATED_EVENT):
        yield event
    for changed in changed_paths(source):
        bucket, slash, key = changed.path[1:].partition("/")
        if not slash or not is_bucket_name(bucket) or not rules.may_match(subscription, changed, key):
            continue
        if bucket not in settings:
            settings[bucket] = await call.bucket_cache.read_current(bucket_path(bucket))
        async for change in object_changes(store, changed, before, source.revision):
            key = change.path.removeprefix(f"/{bucket}/")
            if not key or not rules.matches_key(subscription, key):
                continue
            if (found := await describe_change(store, settings[bucket], before, source, changed, change)) is not None:
                yield found
    for event in _bucket_events(source, rules.BUCKET_REMOVED_EVENT):
        yield event


def _bucket_events(source: WatchEvent, name: str) -> Iterator[S3Event]:
    """Yield the creations or the removals of buckets, depending on the event ``name``."""
    for change in source.changes:
        if change.type != "directory":
            continue
        if name == rules.BUCKET_CREATED_EVENT:
            is_new = change.change in ("created", "renamed", "copied", "restored") and not change.replaced
            path = change.path if is_new else None
        elif change.change == "renamed":
            path = change.source
        else:
            path = change.path if change.change == "removed" else None
        if path is not None and is_bucket_path(path) and is_bucket_name(path[1:]):
            yield S3Event(name, path[1:], "", source, change.author)
