"""Support for servers of releases up to 0.6.0: how they report a missing feature, and what the client does instead.

Each entry names the releases that need it. To drop them, delete the entry, and the type checker finds its callers.
``raftfs.client.legacy`` has the fallbacks that are built from the client's own methods.
"""

import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from typing import Final

from raftfs import models
from raftfs.client.api.base import BaseClientMixin
from raftfs.client.api.versions import LocatedEntry, locate
from raftfs.client.http.request import Request, json_request
from raftfs.common import paths
from raftfs.common.revisions import StoreRevision
from raftfs.errors import (
    Diverged,
    InvalidRequest,
    NoSuchRoute,
    Pruned,
    RaftfsError,
    UnknownOutcome,
    UpgradeUnfinished,
    UploadNotFound,
)
from raftfs.models import Entry
lazy from raftfs.client.http.uploading.buffered_upload import StagedBody

# The errors after which a caller continues without a feature, and the releases that lack it. Newer nodes may raise
# them too, until they switch from that release's data format. InvalidRequest may also have another cause, so the
# caller's fallback must be a request in which that cause would recur.
NO_WHOAMI: Final = (NoSuchRoute,)  # every release has this route
NO_UPLOAD_BATCHES: Final = (InvalidRequest,)  # 0.1.0
NO_LOCKS: Final = (NoSuchRoute,)  # 0.1.0
NO_REPLICATION: Final = (NoSuchRoute,)  # up to 0.1.1
NO_BACKUP_REPORTS: Final = (NoSuchRoute, UpgradeUnfinished)  # up to 0.1.2
NO_BUCKET_POLICIES: Final = (UpgradeUnfinished,)  # up to 0.1.2
NO_LIFECYCLE_RULES: Final = (UpgradeUnfinished,)  # up to 0.1.2
NO_PERSONAL_KEYS: Final = (NoSuchRoute, UpgradeUnfinished)  # up to 0.1.2
NO_SHARES_BY_TOKEN: Final = (InvalidRequest,)  # up to 0.1.2
NO_TIMELINES: Final = (UpgradeUnfinished,)  # up to 0.1.2
NO_BUCKET_ROUTES: Final = (UpgradeUnfinished,)  # up to 0.2.1
NO_CHANGE_LISTS: Final = (NoSuchRoute, UpgradeUnfinished)  # up to 0.2.1
NO_RANGE_EXPORT: Final = (NoSuchRoute,)  # up to 0.2.1
NO_SEALED_SECRETS: Final = (NoSuchRoute, UpgradeUnfinished)  # up to 0.2.1
NO_VERSION_EXPORT: Final = (UpgradeUnfinished,)  # up to 0.2.1
NO_COPY_TO_UPLOAD: Final = (InvalidRequest,)  # up to 0.3.0
NO_LEASE_QUEUES: Final = (NoSuchRoute,)  # up to 0.3.0
NO_UNCONTENDED_ACQUISITION: Final = (InvalidRequest,)  # up to 0.4.1
NO_PUBLIC_SOURCES: Final = (NoSuchRoute,)  # up to 0.6.0
OLD_FRONTEND: Final = (UpgradeUnfinished,)  # up to 0.2.1, in front of newer nodes: see ``require_format_below``


async def require_format_below(client: BaseClientMixin, format: int, feature: str, timeout: float | None) -> None:
    """After NoSuchRoute, make sure that the cluster lacks a feature. A frontend up to release 0.2.1 may not know its
    routes either, but the cluster behind it may use the feature."""
    status = await client._fetch_json(Request("GET", "/v1/cluster", timeout_s=timeout), models.ClusterStatus)
    if (status.format or 0) >= format:
        raise UpgradeUnfinished(f"the frontend is too old to report {feature}: upgrade it") from None


async def send_page_request[T](send: Callable[[Request], Awaitable[T]], request: Request, *, skip_pruned: bool) -> T:
    """Releases up to 0.2.0 reject the parameter ``skip_pruned``, so only a page that needs it has it."""
    try:
        return await send(request)
    except Pruned as error:
        if not skip_pruned:
            raise
        try:
            return await send(replace(request, query={**request.query, "skip_pruned": "true"}))
        except InvalidRequest:
            raise error from None


async def get_with_history_bytes[T](get_page: Callable[..., Awaitable[T]]) -> T:
    """Releases up to 0.4.1 reject the parameter ``history_bytes``, so the sizes stay unknown."""
    try:
        return await get_page(history_bytes="true")
    except InvalidRequest:
        return await get_page()


async def current_bookmark(
    read_revision: Callable[[], Awaitable[StoreRevision]], after: models.Bookmark | None
) -> models.Bookmark:
    """``history.bookmark`` for releases up to 0.1.2, which have no timelines."""
    if after is not None and after.timeline is not None:
        raise UpgradeUnfinished(
            "this server runs an older release, which cannot verify a bookmark (a saved position in the history); "
            "upgrade all nodes and frontends"
        ) from None
    revision = await read_revision()
    if after is not None and after.revision > revision:
        raise Diverged.at(after.revision, revision)
    return models.Bookmark(revision=revision)


async def bookmark_at(
    verify: Callable[[models.Bookmark | None], Awaitable[models.Bookmark]],
    revision: StoreRevision,
    after: models.Bookmark | None,
) -> models.Bookmark:
    """Releases up to 0.1.2 have no timelines. ``verify`` is ``history.bookmark``."""
    found = models.Bookmark(revision=revision)
    await verify(after)
    await verify(found)
    return found


async def send_compositions[T](
    client: BaseClientMixin,
    compositions: Sequence[models.transactions.ComposeRequest],
    send: Callable[[], Awaitable[T]],
) -> T:
    """Call ``send``, which encodes and sends a request that contains ``compositions``. Releases up to 0.2.0 cannot
    check the versions of their parts, so check them here, replace the parts, and call ``send`` again."""
    try:
        return await send()
    except InvalidRequest:  # any other error will recur below
        if all(part.version is None for one in compositions for part in one.parts):
            raise
    located: dict[tuple[str, StoreRevision | None], LocatedEntry] = {}
    for composition in compositions:
        parts = []
        for part in composition.parts:
            if part.path is None or part.version is None:
                parts.append(part)
                continue
            key = part.path, part.revision
            if key not in located:
                located[key] = await locate(client, part.path, part.revision)
            entry, at = located[key]
            if entry.revision != part.version:
                raise models.transactions.wrong_version_error(part.path, entry.revision, part.version)
            parts.append(part.model_copy(update={"revision": at, "version": None}))
        composition.parts = parts
    return await send()


async def append_in_transaction(
    client: BaseClientMixin, request: Request, body: StagedBody, stat: Callable[..., Awaitable[Entry]]
) -> Entry:
    """Releases up to 0.3.0 reject the upload of a PATCH. Any other reason for that rejection recurs here."""
    path = str(request.filenames[0])
    headers = request.headers
    append = models.transactions.AppendOperation(
        path=path,
        upload=body.upload.name,
        size=body.size,
        offset=headers.get("Raftfs-Offset"),
        if_match=headers["If-Match"].strip('"r') if "If-Match" in headers else None,
        content_type=headers.get("Content-Type"),
        parents="parents" in request.query,
    )
    sent = json_request(
        "POST",
        "/v1/transactions",
        models.transactions.TransactionRequest(operations=[append]),
        request.timeout_s,
        query={name: value for name, value in request.query.items() if name == "ack"},
        headers={name: value for name, value in headers.items() if name == "Raftfs-Lease"},
    )
    try:
        result = await client._fetch_json(sent, models.transactions.TransactionResult)
    except UploadNotFound as error:  # during an upgrade, a newer leader may have applied the first request
        raise UnknownOutcome(f"the append may or may not have been applied: {error.detail}") from error
    try:
        return await stat(path, revision=result.revision, timeout=request.timeout_s)
    except RaftfsError:  # such as Forbidden for a token that may only write; the append itself has succeeded
        now_ms = round(time.time() * 1000)
        known = result.results[0].model_dump()
        return Entry(path=path, name=paths.split(path)[1], created_ms=now_ms, modified_ms=now_ms, **known)


async def undelete_as_removed(
    body: models.UndeleteRequest, send: Callable[[models.UndeleteRequest], Awaitable[Entry]]
) -> Entry:
    """Nodes up to release 0.5.0 reject ``as_removed``, but always behave that way."""
    try:
        return await send(body)
    except InvalidRequest as error:
        if "as_removed" not in error.detail:
            raise
    return await send(body.model_copy(update={"as_removed": None}))
