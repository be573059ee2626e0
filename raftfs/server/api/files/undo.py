"""``/v1/changes`` lists the changes of one author, and ``/v1/undo`` reverses them."""

from collections.abc import Sequence
from typing import Any, Final

from raftfs import errors, limits
from raftfs.common import paths
from raftfs.common.http import Request, Response, json_response
from raftfs.models.undo import ChangeList, UndoRequest, UndoResult
from raftfs.server.api.files.watching import change_json
from raftfs.server.api.protocol.json_writes import json_write_endpoint
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.parameters import LIMIT, int_schema
from raftfs.server.service.options import ReadOptions, WriteOptions
from raftfs.server.state import Reader
from raftfs.server.state.commands import SnapshotCreate, Transaction
from raftfs.server.state.files.snapshots import load_snapshots
from raftfs.server.state.queries.listing import serialize_cursor
from raftfs.server.state.reads.housekeeping import read_cluster_settings
from raftfs.server.state.tables.lasting_changes import UNDO_SNAPSHOT_PREFIX
from raftfs.server.state.undo.changes import Selection
from raftfs.server.state.undo.decisions import NOT_EMPTY, UndoStep
from raftfs.server.state.undo.lasting import find_remaining_changes
from raftfs.server.state.undo.listing import ListedChange, list_changes
from raftfs.server.state.undo.planning import UndoCursor, UndoPage, parse_undo_cursor, plan_undo

_CONFLICTS: Final = (errors.PreconditionFailed, errors.AlreadyExists, errors.DirectoryNotEmpty)
_PATH_ERRORS: Final = (
    *_CONFLICTS,
    errors.NotFound,
    errors.IsADirectory,
    errors.NotADirectory,
    errors.ObjectLocked,
    errors.Pruned,
    errors.QuotaExceeded,
    errors.InvalidRequest,
    errors.TooLarge,
    errors.Forbidden,
)
"""Rejections that concern one path, and must not prevent the undo of the others."""


class UndoRoutes(RouteGroup):
    @operation(
        "GET /v1/changes",
        "List the changes that one token or person has made, newest first.",
        text="Requires the `admin` role on `/`.",
        query=(
            Parameter(
                "author",
                "A token's name, `person:PROVIDER:SUB` or `root:root`.",
                {"type": "string", "minLength": 1},
                required=True,
            ),
            Parameter("since", "List the changes after this revision.", int_schema(), required=True),
            Parameter("until", "List the changes up to this revision: the `next` of the previous page.", int_schema()),
            LIMIT,
        ),
        responses={200: ResponseSpec("One page of changes.", ChangeList)},
        raises=(errors.NotFound, errors.Pruned),
    )
    async def list_changes(self, request: Request) -> Response:
        author, since, until, limit = map(request.query.get, ("author", "since", "until", "limit"))
        if not author or since is None:
            raise errors.InvalidRequest("the query parameters 'author' and 'since' are required")

        def read_page(reader: Reader) -> dict[str, Any]:
            selection = Selection(author, since, reader.revision() if until is None else until)
            found, next_until = reader.run_query(list_changes, selection, reader.revision(), limit)
            events = [
                {"revision": one.revision, "time_ms": one.time_ms, "changes": [*map(_listed_change_json, one.changes)]}
                for one in found
            ]
            return {"events": events, "next": next_until, "since": since}

        page, _ = await self.service.files.query(paths.ROOT, ReadOptions(timeout_s=request.remaining_s()), read_page)
        return json_response(page)

    @json_write_endpoint(
        "POST /v1/undo",
        "Undo the changes that one token or person has made.",
        text="Each request undoes some of the changes: repeat it with the returned cursor until that is null. Paths "
        "that someone else has changed afterwards are left unchanged. A request or a whole undo is safe to repeat; "
        "what is already undone is not reported again. Requires the `admin` role on `/`.",
        body=UndoRequest,
        responses={200: ResponseSpec("What this request has undone, or would undo.", UndoResult)},
        raises=(errors.NotFound, errors.Pruned, errors.PreconditionFailed),
    )
    async def undo(self, request: Request, write: WriteOptions, body: UndoRequest) -> Response:
        request.subject, reader = body.author, self.service.reader
        started = reader.revision() if body.cursor is None else parse_undo_cursor(body.cursor).started
        selection = Selection(body.author, body.since, started if body.until is None else body.until)
        cursor = UndoCursor(started, selection.until) if body.cursor is None else parse_undo_cursor(body.cursor)

        def plan(reader: Reader) -> UndoPage:
            return reader.run_query(plan_undo, selection, reader.revision(), cursor)

        page, _ = await self.service.files.query(paths.ROOT, ReadOptions(timeout_s=request.remaining_s()), plan)
        if body.if_plan not in (None, page.digest()):
            raise errors.PreconditionFailed("files have changed since the preview of the undo", outcome="not_applied")
        steps, following, snapshot = page.steps, page.next, f"{UNDO_SNAPSHOT_PREFIX}{started}"
        if not body.dry_run and any(step.operations for step in steps):
            await self._ensure_reversible(request, snapshot)
            steps = await self._apply(request, steps)
            if page.fallback is not None and not steps[0].operations:
                steps, following = [], page.fallback
        steps = [*steps, *page.notices]
        if following is None:
            steps += await self._find_remaining(request, selection, is_dry_run=body.dry_run)
        return json_response(
            {
                "changes": [{"path": step.path, "result": step.result, "detail": step.detail} for step in steps],
                "next": following and serialize_cursor(following),
                "started": started,
                "revision": reader.revision(),
                "snapshot": snapshot if self._has_snapshot(snapshot) else None,
                "plan": None if cursor.is_fallback else page.digest(),
            }
        )

    async def _find_remaining(self, request: Request, selection: Selection, *, is_dry_run: bool) -> list[UndoStep]:
        def find(reader: Reader) -> list[UndoStep]:
            return reader.run_query(find_remaining_changes, selection)

        try:
            found, _ = await self.service.files.query(paths.ROOT, ReadOptions(timeout_s=request.remaining_s()), find)
        except errors.RaftfsError as error:
            if not is_dry_run:  # the last steps may have been applied
                error.outcome = "unknown"
            raise
        return found

    def _has_snapshot(self, name: str) -> bool:
        return any(one.name == name for one in self.service.reader.run_query(load_snapshots))

    async def _ensure_reversible(self, request: Request, snapshot: str) -> None:
        """Take a snapshot, unless the undo has one already, or none can be created and the history is turned on."""
        try:
            if not self._has_snapshot(snapshot):
                command = SnapshotCreate(snapshot, None, round(limits.RESTORE_UNDO_S * 1000))
                await self.service.proposer.propose(command, timeout_s=request.remaining_s())
        except (errors.AlreadyExists, errors.InvalidRequest) as error:
            settings = self.service.reader.run_query(read_cluster_settings)
            if not (settings["history_age_s"] and settings["history_versions"]):
                error.detail = f"the history is turned off, and no snapshot can be created first: {error.detail}"
                raise

    async def _apply(self, request: Request, steps: Sequence[UndoStep]) -> list[UndoStep]:
        """Commit the steps in one transaction, or else find the rejected ones by bisection. Return what became of each
        step; a rejected one has no operations."""
        command = Transaction(
            [one for step in steps for one in step.conditions], [one for step in steps for one in step.operations]
        )
        try:
            if command.operations:
                await self.service.proposer.propose(command, timeout_s=request.remaining_s(), is_restore=True)
        except _PATH_ERRORS as error:
            if (half := len(steps) // 2) == 0:
                return [_rejected(steps[0], error)]
            return [*await self._apply(request, steps[:half]), *await self._apply(request, steps[half:])]
        return [*steps]


def _listed_change_json(listed: ListedChange) -> dict[str, Any]:
    if listed.change is not None:
        return change_json(listed.change) | {"detail": listed.detail}
    unused = {"from": None, "replaced": False, "type": None, "size": None, "revision": None}
    return {"change": listed.kind, "path": listed.path, "detail": listed.detail, **unused}


def _rejected(step: UndoStep, error: errors.RaftfsError) -> UndoStep:
    if isinstance(error, _CONFLICTS):
        is_not_empty = isinstance(error, errors.DirectoryNotEmpty)
        return UndoStep(step.path, "conflict", NOT_EMPTY if is_not_empty else "it was changed during the undo")
    detail = errors.without_operation_index(error.detail)
    return UndoStep(step.path, "lost" if isinstance(error, errors.Pruned) else "failed", detail)
