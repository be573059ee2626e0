"""``/v1/lifecycle``: the rules that delete a directory's files and noncurrent versions by age."""

from collections.abc import Sequence
from functools import partial

import msgspec

from raftfs import limits
from raftfs.common.disk.cached_reads import when_cached
from raftfs.common.http import Request, Response, json_response
from raftfs.common.paths import normalize
from raftfs.errors import NotADirectory, NotFound, PreconditionFailed
from raftfs.models import lifecycle as models
from raftfs.server.api.protocol.command_fields import command_from
from raftfs.server.api.protocol.json_writes import json_write_endpoint
from raftfs.server.api.protocol.new_values import reject_new_mistakes, require_no_new_mistakes
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.options import parse_read_options
from raftfs.server.api.protocol.parameters import FRESHNESS_QUERY
from raftfs.server.service import ReadOptions, WriteOptions
from raftfs.server.service.authorization import has_role, require_history_access
from raftfs.server.service.visible_past import VisiblePast
from raftfs.server.state import Reader
from raftfs.server.state.commands import PauseLifecycle, SetLifecycle
from raftfs.server.state.lifecycle.scan import scan_proposed_rules
from raftfs.server.state.lifecycle.table import list_lifecycle_paths, load_lifecycle
from raftfs.server.state.lifecycle_records import LifecycleRule
from raftfs.server.state.reads.entries import stat_path

_RULES_RESPONSE = ResponseSpec("The directory's lifecycle rules and their status.", models.Lifecycle)


class LifecycleRoutes(RouteGroup):
    @operation(
        "GET /v1/lifecycle",
        "List the lifecycle rules of the directories that you are permitted to read.",
        query=(*FRESHNESS_QUERY, Parameter("after", "The `next` value from the previous page.")),
        responses={200: ResponseSpec("One page of directories, sorted by path.", models.LifecycleList)},
    )
    async def list(self, request: Request) -> Response:
        get = partial(read_lifecycle_page, request.query.get("after") or "", self._now_ms())
        return json_response((await self.service.files.query(None, parse_read_options(request), get))[0])

    @operation(
        "GET /v1/lifecycle/{path}",
        "Get the lifecycle rules of a directory.",
        query=FRESHNESS_QUERY,
        responses={200: _RULES_RESPONSE},
        raises=(NotFound, NotADirectory),
    )
    async def get(self, request: Request) -> Response:
        require_history_access()
        path = normalize(request.path)
        get = partial(_read_lifecycle, path, self._now_ms())
        needed = ("get-settings", "get-lifecycle")
        found, _ = await self.service.files.query(path, parse_read_options(request), get, needed=needed)
        return json_response(found)

    @json_write_endpoint(
        "PUT /v1/lifecycle/{path}",
        "Replace all lifecycle rules of a directory.",
        body=models.LifecycleRequest,
        responses={200: _RULES_RESPONSE},
        raises=(NotFound, NotADirectory, PreconditionFailed),
    )
    async def put(self, request: Request, write: WriteOptions, body: models.LifecycleRequest) -> Response:
        command = command_from(SetLifecycle, body, path=normalize(request.path), rules=_to_records(body.rules))
        await reject_new_mistakes(self.service, request, write, command)
        await self.service.proposer.write(command, write)
        return json_response(await when_cached(_read_lifecycle, command.path, self._now_ms(), self.service.reader))

    @json_write_endpoint(
        "PATCH /v1/lifecycle/{path}",
        "Pause or resume the lifecycle rules of a directory.",
        text="Requires the `admin` role for the directory. Paused rules delete nothing, even after they are changed.",
        body=models.LifecyclePatch,
        responses={200: _RULES_RESPONSE},
        raises=(NotFound, NotADirectory),
    )
    async def pause(self, request: Request, write: WriteOptions, body: models.LifecyclePatch) -> Response:
        command = PauseLifecycle(normalize(request.path), body.paused)
        await self.service.proposer.write(command, write)
        return json_response(await when_cached(_read_lifecycle, command.path, self._now_ms(), self.service.reader))

    @json_write_endpoint(
        "POST /v1/lifecycle/{path}",
        "Count what lifecycle rules would delete now, without setting them.",
        body=models.LifecyclePreviewRequest,
        raises=(NotFound, NotADirectory),
        responses={200: ResponseSpec("The counts for one page of the directory's files.", models.LifecyclePreview)},
    )
    async def preview(self, request: Request, write: WriteOptions, body: models.LifecyclePreviewRequest) -> Response:
        path, rules, now_ms = normalize(request.path), _to_records(body.rules), self._now_ms()

        def scan(reader: Reader) -> models.LifecyclePreview:
            _require_directory(path, reader)
            require_no_new_mistakes(SetLifecycle(path, rules), reader)
            shows = VisiblePast(reader, "list").entry_filter
            page = reader.run_query(scan_proposed_rules, path, rules, body.after, now_ms, shows)
            file_paths = [one.path for one in page.files]
            examples = sorted({*file_paths, *page.histories})[: limits.LIFECYCLE_EXAMPLES_MAX]
            return models.LifecyclePreview(
                files=len(page.files),
                file_bytes=page.file_bytes,
                versions=page.versions,
                version_bytes=page.version_bytes,
                examples=examples,
                file_paths=file_paths if body.list_paths else [],
                version_paths=page.histories if body.list_paths else [],
                next=page.next,
            )

        found, _ = await self.service.files.query(path, ReadOptions(timeout_s=write.timeout_s), scan, needed="list")
        return json_response(found)

    def _now_ms(self) -> int:
        return self.service.context.consensus.clocks.time_ms()


def _to_records(rules: Sequence[models.LifecycleRule]) -> list[LifecycleRule]:
    return [LifecycleRule(**rule.model_dump()) for rule in rules]


def _require_directory(path: str, reader: Reader) -> None:
    if (found := reader.run_query(stat_path, path)) is None:
        raise NotFound(f"{path} does not exist")
    if not found.is_directory:
        raise NotADirectory(f"{path} is a file")


def _read_lifecycle(path: str, now_ms: int, reader: Reader) -> models.Lifecycle:
    if (found := reader.run_query(load_lifecycle, path)) is None:
        _require_directory(path, reader)
        return models.Lifecycle(path=path, version=0, rules=[])
    last_pass = None
    if found.totals is not None and found.passed_ms is not None:
        last_pass = models.LifecyclePass(finished_ms=found.passed_ms, **msgspec.structs.asdict(found.totals))
    return models.Lifecycle(
        path=path,
        version=found.version,
        last_pass=last_pass,
        overdue_s=max(0, now_ms - found.late_ms) // 1000,
        rules=[models.LifecycleRule(**msgspec.structs.asdict(rule)) for rule in found.rules],
        paused=found.is_paused,
    )


def read_lifecycle_page(after: str, now_ms: int, reader: Reader) -> models.LifecycleList:
    found, rules = list[models.Lifecycle](), 0
    for path in reader.run_query(list_lifecycle_paths, after):
        if has_role("get-settings", path):
            if rules >= limits.LIFECYCLE_RULES_MAX:
                return models.LifecycleList(directories=found, next=found[-1].path)
            found.append(_read_lifecycle(path, now_ms, reader))
            rules += len(found[-1].rules)
    return models.LifecycleList(directories=found, next=None)
