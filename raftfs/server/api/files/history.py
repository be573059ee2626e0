"""Routes for file history, permanent deletion (``/v1/forget``), snapshots and retention settings."""

from contextlib import suppress
from datetime import UTC, datetime
from typing import Any, Final
from urllib.parse import urlencode

from msgspec.structs import replace

from raftfs import models
from raftfs.common.buckets import MalformedSetting
from raftfs.common.http import Request, Response, json_response
from raftfs.common.http.request import AuditedItem
from raftfs.common.input_mistakes import has_invisible_characters
from raftfs.common.paths import normalize
from raftfs.common.relative_times import parse_relative_time
from raftfs.common.revisions import REVISION_AS_TEXT
from raftfs.common.thread_pool import to_thread
from raftfs.errors import (
    AlreadyExists,
    InvalidRequest,
    IsADirectory,
    NotADirectory,
    NotFound,
    ObjectLocked,
    PreconditionFailed,
    Pruned,
    QuotaExceeded,
    SnapshotNotFound,
)
from raftfs.limits import PAGE_ENTRIES_DEFAULT
from raftfs.models.trash import EmptiedFiles, EmptyTrashRequest
from raftfs.server.api.files.reading import json_read_response
from raftfs.server.api.protocol.authors import VisibleAuthors
from raftfs.server.api.protocol.command_fields import command_from
from raftfs.server.api.protocol.entry_fields import entry_json
from raftfs.server.api.protocol.json_writes import json_write_endpoint
from raftfs.server.api.protocol.object_lock import object_lock_json
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.options import parse_read_options
from raftfs.server.api.protocol.parameters import (
    FLAG_SCHEMA,
    FRESHNESS_QUERY,
    LIMIT,
    READ_HEADERS,
    RECURSIVE,
    int_schema,
)
from raftfs.server.service import required_actions
from raftfs.server.service.authorization import has_role, visible_snapshots
from raftfs.server.service.files.former_bucket_guard import confine_to_present_bucket
from raftfs.server.service.files.trash_emptying import DeletedFile, TrashEmptier
from raftfs.server.service.options import ReadOptions, WriteOptions
from raftfs.server.service.proposals import request_fingerprint
from raftfs.server.service.visible_past import VisiblePast
from raftfs.server.state import ObjectLock, PastVersion, Reader, Removal
from raftfs.server.state.commands import Code, Forget, SetSettings, Snapshot, SnapshotCreate, SnapshotDelete, TagVersion
from raftfs.server.state.queries.history_gaps import find_history_gaps
from raftfs.server.state.queries.move_origins import find_origin
from raftfs.server.state.queries.path_history import EntryFilter
from raftfs.server.state.reads.entries import with_unambiguous_revision
from raftfs.server.state.reads.history import (
    fill_version_ids,
    find_version_by_id,
    list_key_history,
    list_path_history,
    read_deleted_entries,
    read_recent_deletions,
)
from raftfs.server.state.reads.housekeeping import read_cluster_settings
from raftfs.server.state.version_tables.pruned_histories import load_pruned_histories
from raftfs.server.state.version_tables.read_holds import READ_HOLD_PREFIX

_ANY_TIME: Final = datetime(2026, 1, 1, tzinfo=UTC)  # whether a name is valid must not depend on the clock


class HistoryRoutes(RouteGroup):
    @operation(
        "GET /v1/history/{path}",
        "List the versions of a path, newest first.",
        text="With `recursive`, the response lists the versions of all files below the path in S3 key order (like "
        "`order=keys` in a directory listing), including directories that currently appear as S3 keys. With "
        "`removed`, it lists the files and directories that were deleted from a directory (not renamed) and "
        "whose names have not been reused.",
        query=(
            *FRESHNESS_QUERY,
            LIMIT,
            Parameter("before", "The `next` value from the previous page.", int_schema()),
            RECURSIVE,
            Parameter(
                "prefix", "With `recursive`, list only keys that start with this prefix. It must not contain a slash."
            ),
            Parameter(
                "after",
                "With `recursive` or `removed`, start after this key or name. For paging, pass the `after` value from "
                "the previous page.",
            ),
            Parameter(
                "removed",
                "List deleted entries that can be restored, sorted by name or, with `recursive`, by time.",
                FLAG_SCHEMA,
            ),
            Parameter(
                "version_id",
                "List only the version or delete marker with this ID, or nothing if there is none. To read the "
                "version, pass its `at` as `revision`.",
            ),
        ),
        responses={200: ResponseSpec("One page of versions.", models.VersionList, READ_HEADERS)},
        raises=(NotFound, NotADirectory),
    )
    async def list_versions(self, request: Request) -> Response:
        path, query, limit = normalize(request.path), request.query, request.query.get("limit")
        before, prefix, after = query.get("before"), query.get("prefix") or "", query.get("after") or ""
        recursive, removed = query.get("recursive"), query.get("removed")
        version_id = query.get("version_id")
        _check_history_query(before, prefix, after, version_id, recursive=recursive, removed=removed)
        needed = "list-versions" if version_id is None else required_actions.FIND_VERSION

        def read_page(reader: Reader) -> tuple[list[PastVersion], list[Removal], int | None, str | None]:
            shows = VisiblePast(reader, needed).entry_filter
            if version_id is not None:
                return *_find_version(reader, path, version_id, shows), None, None
            if recursive and removed:
                page = reader.run_query(read_recent_deletions, path, limit=limit, before=before, shows=shows)
            elif not (recursive or removed):
                page = reader.run_query(list_path_history, path, limit=limit, before=before, shows=shows)
            else:
                return read_by_key(reader, shows)
            return page.entries, page.removals, page.next, None

        def read_by_key(
            reader: Reader, shows: EntryFilter | None
        ) -> tuple[list[PastVersion], list[Removal], int | None, str | None]:
            page = (
                reader.run_query(read_deleted_entries, path, limit=limit, after=after, shows=shows)
                if removed
                else reader.run_query(
                    list_key_history, path, limit=limit, prefix=prefix, after=after, before=before, shows=shows
                )
            )
            return page.entries, page.removals, page.before, page.after

        locks, authors = list[ObjectLock | None](), VisibleAuthors()
        notices: dict[str, object] = {}
        origins: dict[int, str] = {}

        def read_with_details(reader: Reader) -> tuple[list[PastVersion], list[Removal], int | None, str | None]:
            page = read_page(reader)
            if removed and (pruned := reader.run_query(load_pruned_histories, path)):
                notices["pruned_histories"] = [one._asdict() for one in pruned]
            with suppress(MalformedSetting):  # the history stays readable, with the IDs that are stored
                reader.run_query(fill_version_ids, page[0], page[1])
            if removed or not recursive:  # people pass these revisions to other commands
                page[0][:] = [reader.run_query(with_unambiguous_revision, one) for one in page[0]]
            if not (removed or recursive or version_id):
                origins.update(_find_visible_origins(reader, page[0]))
            revisions = [revision for one in page[0] for revision in (one.stat.revision, one.since, one.until)]
            authors.load(reader, revisions + [one.revision for one in page[1]])
            locks[:] = [self.service.files.object_lock(reader, one.stat) for one in page[0]]
            return page

        (found, ends, next_before, after_key), info = await self.service.files.query(
            path, parse_read_options(request), read_with_details, needed=needed
        )

        info = replace(info, bucket_stamp=self.service.bucket_cache.state_of(path).stamp)

        def render() -> Response:
            removals = [_removal_json(one, authors) for one in ends]
            rest = {"next": next_before, "revision": info.revision, "after": after_key}
            versions = [_version_json(one, lock, authors) for one, lock in zip(found, locks, strict=True)]
            for version in versions:
                if version["since"] in origins:
                    version["moved_from"] = origins[version["since"]]
            return json_read_response({"versions": versions, **rest, "removals": removals, **notices}, info)

        return await to_thread(render) if len(found) > PAGE_ENTRIES_DEFAULT else render()

    @json_write_endpoint(
        "POST /v1/forget",
        "Permanently delete specific versions of a file, regardless of the history settings.",
        text="If you delete the current version, the newest remaining version becomes current. If you delete the "
        "record of a file's latest deletion, the file reappears.",
        body=models.ForgetRequest,
        raises=(IsADirectory, ObjectLocked, PreconditionFailed, QuotaExceeded),
        responses={200: ResponseSpec("The versions and deletion records that were deleted.", models.Forgotten)},
    )
    async def forget(self, request: Request, write: WriteOptions, body: models.ForgetRequest) -> Response:
        command = command_from(Forget, body, path=normalize(body.path))
        proposer = self.service.proposer
        proposer.require_write_can_be_acked(write)
        self.service.access.authorize(command)
        (confined,) = await confine_to_present_bucket([command], write, proposer, self.service.list_thread)
        gaps = await self.service.list_thread.call_repeatable(
            lambda reader: reader.run_query(find_history_gaps, confined)
        )
        request_hash = request_fingerprint(command) if write.key else b""
        result = await proposer.propose(
            replace(confined, gaps=gaps), timeout_s=write.timeout_s, key=write.key, request_hash=request_hash
        )
        await proposer.await_ack_all_if_requested(write, result)
        versions = [done for done in result.operations if done.inode]
        removals = [done for done in result.operations if not done.inode]
        forgotten = {
            "versions": [done.revision for done in versions],
            "removals": [done.revision for done in removals],
            "detail": result.detail,
            "revision": result.revision,
        }
        if command.version_ids:
            forgotten["version_ids"] = [done.version_id for done in versions if done.version_id]
            forgotten["marker_ids"] = [done.version_id for done in removals if done.version_id]
        return json_response(forgotten)

    @json_write_endpoint(
        "POST /v1/forget/trash",
        "Permanently delete several deleted files, with all their versions.",
        text="This has the effect of listing the history of each file, and passing its versions to `POST /v1/forget` "
        "with `if_absent`. The request is denied unless all of that is permitted. It is not atomic.",
        body=EmptyTrashRequest,
        responses={200: ResponseSpec("The result for each file.", EmptiedFiles)},
    )
    async def empty_trash(self, request: Request, write: WriteOptions, body: EmptyTrashRequest) -> Response:
        files = [DeletedFile(normalize(file.path), file.deleted_at) for file in body.files]
        outcomes = await TrashEmptier(self.service.proposer, self.service.list_thread, write).delete(files)
        results = []
        request.audited_items = []
        for file, outcome in zip(files, outcomes, strict=True):
            if isinstance(outcome, str):
                results.append({"result": outcome, "detail": ""})
            else:
                results.append({"result": "deleted", "detail": outcome.detail})
                request.audited_items.append(AuditedItem(file.path, None, outcome.revision))
        return json_response({"results": results})

    @json_write_endpoint(
        "POST /v1/version-tags",
        "Replace the S3 tags of a noncurrent version.",
        text="The tags of the current version are its metadata key `s3:tags`. For that version, this request fails "
        "with `precondition_failed`.",
        body=models.VersionTagsRequest,
        raises=(NotFound, PreconditionFailed),
        responses={204: ResponseSpec("The version has the requested tags.")},
    )
    async def tag_version(self, request: Request, write: WriteOptions, body: models.VersionTagsRequest) -> Response:
        command = command_from(TagVersion, body, path=normalize(body.path), tags=urlencode(body.tags) or None)
        await self.service.proposer.write(command, write)
        return Response(status=204)

    @operation(
        "GET /v1/snapshots",
        "List the snapshots.",
        query=FRESHNESS_QUERY,
        responses={
            200: ResponseSpec("The snapshots that contain paths that you are permitted to read.", models.SnapshotList)
        },
    )
    async def list_snapshots(self, request: Request) -> Response:
        found, _ = await self.service.files.query(None, parse_read_options(request), visible_snapshots)
        return json_response({"snapshots": [_snapshot_json(one) for one in found]})

    @json_write_endpoint(
        "POST /v1/snapshots",
        "Create a snapshot of the whole file tree, at the current or an earlier revision.",
        text="The name of a new snapshot must not be a number or a relative time such as `1d` or `today`, or begin or "
        "end with whitespace. An existing name is an error, unless the request has that snapshot's `revision`, and "
        "locks it or does not shorten its lifetime.",
        body=models.SnapshotRequest,
        raises=(AlreadyExists, Pruned, ObjectLocked),
        responses={
            201: ResponseSpec("The snapshot was created.", models.SnapshotEntry),
            200: ResponseSpec("The snapshot already existed, and was extended or locked.", models.SnapshotEntry),
        },
    )
    async def create_snapshot(self, request: Request, write: WriteOptions, body: models.SnapshotRequest) -> Response:
        if mistake := _find_mistake_in_name(body.name):
            await self._require_existing_snapshot(body.name, mistake, request)
        expires_ms = None if body.expires_s is None else max(1, round(body.expires_s * 1000))
        command = command_from(SnapshotCreate, body, name=_check_snapshot_name(body.name), expires_ms=expires_ms)
        result = await self.service.proposer.write(command, write)
        assert result.snapshot is not None, "the state machine answers this command with the snapshot"
        return json_response(_snapshot_json(result.snapshot), status=201 if result.code is Code.CREATED else 200)

    async def _require_existing_snapshot(self, name: str, mistake: str, request: Request) -> None:
        """A snapshot that has such a name already, also from a backup or a primary cluster, can still be extended."""
        found, _ = await self.service.files.query(None, ReadOptions(timeout_s=request.remaining_s()), visible_snapshots)
        if not any(one.name == name for one in found):
            raise InvalidRequest(
                f"a snapshot cannot be named {name!r}, which {mistake}: use a name such as before-import or 2026-12-01",
                outcome="not_applied",
            )

    @json_write_endpoint(
        "DELETE /v1/snapshots/{name}",
        "Delete a snapshot.",
        responses={204: ResponseSpec("The snapshot was deleted.")},
        raises=(SnapshotNotFound, ObjectLocked),
    )
    async def delete_snapshot(self, request: Request, write: WriteOptions) -> Response:
        await self.service.proposer.write(SnapshotDelete(_check_snapshot_name(request.path)), write)
        return Response(status=204)

    @operation(
        "GET /v1/cluster/settings",
        "Get the cluster settings, which control retention and scheduled snapshots.",
        responses={200: ResponseSpec("The current settings.", models.Settings)},
    )
    async def settings(self, request: Request) -> Response:
        await self.service.access.require_valid_caller(request.remaining_s())
        return json_response(self.service.reader.run_query(read_cluster_settings))

    @json_write_endpoint(
        "PATCH /v1/cluster/settings",
        "Update the cluster settings with a JSON merge patch; `null` resets a setting to its default.",
        body=models.SettingsPatch,
        responses={200: ResponseSpec("The updated settings.", models.Settings)},
    )
    async def change_settings(self, request: Request, write: WriteOptions, body: models.SettingsPatch) -> Response:
        command = SetSettings(body.model_dump(exclude_unset=True))
        await self.service.proposer.write(command, write)
        return json_response(self.service.reader.run_query(read_cluster_settings))


def _find_version(
    reader: Reader, path: str, version_id: str, shows: EntryFilter | None
) -> tuple[list[PastVersion], list[Removal]]:
    try:
        found = reader.run_query(find_version_by_id, path, version_id, shows)
    except MalformedSetting as error:
        raise InvalidRequest(str(error)) from None
    if isinstance(found, Removal):
        return [], [found]
    return ([] if found is None else [found]), []


def _check_snapshot_name(name: str) -> str:
    """Return ``name``. Raises InvalidRequest if it is reserved for the snapshots that pin downloads."""
    if name.startswith(READ_HOLD_PREFIX):
        raise InvalidRequest(f"a snapshot name must not contain a slash: {name!r}", outcome="not_applied")
    return name


def _find_mistake_in_name(name: str) -> str | None:
    if has_invisible_characters(name):
        return "begins or ends with whitespace, or has a control character"
    if _is_number_or_relative_time(name):  # a name wins over a time, so it would change what every client reads
        return "means a revision or a relative time"
    return None


def _is_number_or_relative_time(name: str) -> bool:
    with suppress(ValueError):
        int(name)
        return True
    if REVISION_AS_TEXT.fullmatch(name):
        return True
    return parse_relative_time(name, _ANY_TIME) is not None


def _check_history_query(
    before: int | None, prefix: str, after: str, version_id: str | None, *, recursive: bool, removed: bool
) -> None:
    if removed and (prefix or (after if recursive else before is not None)):
        raise InvalidRequest(
            "query parameter 'removed' can be combined only with 'limit' and 'after', or with 'recursive', "
            "'limit' and 'before'"
        )
    if (prefix or after) and not (recursive or removed):
        raise InvalidRequest("query parameters 'prefix' and 'after' require 'recursive'")
    if version_id is not None and (recursive or removed or before is not None):
        raise InvalidRequest("query parameter 'version_id' cannot be combined with recursive, removed or before")


def _find_visible_origins(reader: Reader, versions: list[PastVersion]) -> dict[int, str]:
    """Return the previous path of each version that was moved to its path, by the version's ``since``."""
    past = VisiblePast(reader, "list-versions")
    origins = {}
    for version in versions:
        origin = reader.run_query(find_origin, version)
        if origin and has_role("list-versions", origin.path) and past.includes_revision(origin.path, origin.revision):
            origins[version.since] = origin.path
    return origins


def _version_json(one: PastVersion, lock: ObjectLock | None, authors: VisibleAuthors) -> dict[str, Any]:
    moved_at = one.since if one.since > one.stat.revision else None
    span = {"since": one.since, "until": one.until, "ended_ms": one.ended_ms, "removed": one.removed, "at": one.at}
    span["is_kept"] = one.is_kept
    span["is_hidden"] = one.is_hidden
    ended_at = None if one.since < one.at == one.stat.revision else one.until  # unknown for an imported version
    by = authors.fields(one.stat.path, author=one.stat.revision, moved_by=moved_at, ended_by=ended_at)
    return {**entry_json(one.stat), **span, **by} | ({} if lock is None else {"object_lock": object_lock_json(lock)})


def _removal_json(one: Removal, authors: VisibleAuthors) -> dict[str, Any]:
    by = authors.fields(one.path, author=one.revision)
    marker = {"version_id": one.version_id or None, "is_kept": one.is_kept, "position": one.position}
    marker["is_hidden"] = one.is_hidden
    return {"path": one.path, "revision": one.revision, "removed_ms": one.removed_ms, **marker, **by}


def _snapshot_json(one: Snapshot) -> dict[str, Any]:
    return {
        "name": one.name,
        "revision": one.revision,
        "created_ms": one.created_ms,
        "expires_ms": one.expires_at_ms,
        "locked": one.is_locked,
        "scheduled": one.is_scheduled,
    }
