"""Routes for object lock: the configuration of directories, and the retention and legal hold of versions."""

from typing import Any, Final

from raftfs import errors
from raftfs.common import paths
from raftfs.common.http import Request, Response, json_response
from raftfs.models import object_lock as shapes
from raftfs.server.api.protocol.command_fields import command_from
from raftfs.server.api.protocol.json_writes import json_write_endpoint
from raftfs.server.api.protocol.object_lock import object_lock_json, to_retention
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.options import parse_read_options
from raftfs.server.api.protocol.parameters import CURSOR, FRESHNESS_QUERY, LIMIT, PATH_SCHEMA
from raftfs.server.service import WriteOptions
from raftfs.server.service.authorization import readable_roots
from raftfs.server.service.visible_past import VisiblePast
from raftfs.server.state import DefaultRetention, LockedVersion, ObjectLockConfiguration, Reader
from raftfs.server.state.commands import ConfigureObjectLock, SetLegalHold, SetRetention
from raftfs.server.state.reads.entries import with_unambiguous_revision
from raftfs.server.state.reads.history import read_locked_versions
from raftfs.server.state.version_tables.locked_versions import (
    find_object_lock_configuration,
    load_object_lock_configurations,
)

_VERSION_ERRORS: Final = (errors.NotFound, errors.IsADirectory, errors.ObjectLockNotEnabled)


class ObjectLockRoutes(RouteGroup):
    @operation(
        "GET /v1/object-lock",
        "List the directories in which object lock is enabled.",
        text="The list omits directories in which you are not permitted to read anything.",
        query=(
            *FRESHNESS_QUERY,
            Parameter("path", "List only the directory whose configuration covers this path.", PATH_SCHEMA),
        ),
        responses={200: ResponseSpec("The directories, sorted by path.", shapes.ObjectLockConfigList)},
    )
    async def list_configurations(self, request: Request) -> Response:
        path = paths.normalize(request.query.get("path")) if "path" in request.query else None

        def read(reader: Reader) -> Response:
            found = (
                _visible_configurations(reader)
                if path is None
                else [reader.run_query(find_object_lock_configuration, path)]
            )
            return json_response(
                {"directories": [object_lock_configuration_json(one) for one in found if one is not None]}
            )

        needed = ("get-settings", "get-object-lock", "get-retention", "set-retention", "set-legal-hold")
        return (await self.service.files.query(path, parse_read_options(request), read, needed=needed))[0]

    @json_write_endpoint(
        "PUT /v1/object-lock/{path}",
        "Enable object lock for a directory, and set its default retention.",
        text="Requires the `admin` role for the directory. Object lock cannot be disabled again. Existing versions are "
        "not affected.",
        body=shapes.ObjectLockConfigRequest,
        responses={200: ResponseSpec("The new configuration.", shapes.ObjectLockConfig)},
        raises=(errors.NotFound, errors.NotADirectory),
    )
    async def configure(self, request: Request, write: WriteOptions, body: shapes.ObjectLockConfigRequest) -> Response:
        command = object_lock_configuration_command(request.path, body)
        await self.service.proposer.write(command, write)
        return json_response(object_lock_configuration_json(ObjectLockConfiguration(command.path, command.default)))

    @operation(
        "GET /v1/retention",
        "List the versions that have a retention or a legal hold.",
        text="The list includes versions of deleted files. A page can be short, or even empty, and still be followed "
        "by another page; check `next`.",
        query=(
            *FRESHNESS_QUERY,
            LIMIT,
            CURSOR,
            Parameter("path", "List only versions at or below this path.", PATH_SCHEMA | {"default": "/"}),
        ),
        responses={200: ResponseSpec("One page of locked versions.", shapes.LockedVersionList)},
    )
    async def list_locked_versions(self, request: Request) -> Response:
        path = paths.normalize(request.query.get("path") or paths.ROOT)
        limit, cursor = request.query.get("limit"), request.query.get("cursor")

        def read(reader: Reader) -> Response:
            shows = VisiblePast(reader, "list,get-retention").entry_filter
            found, next_cursor = reader.run_query(read_locked_versions, path, limit=limit, cursor=cursor, shows=shows)
            found = [reader.run_query(with_unambiguous_revision, one) for one in found]
            return json_response({"versions": list(map(_locked_version_json, found)), "next": next_cursor})

        return (await self.service.files.query(path, parse_read_options(request), read, needed="list,get-retention"))[0]

    @json_write_endpoint(
        "POST /v1/retention",
        "Set, extend or remove the retention of a version.",
        text="A retention in compliance mode can only be extended.",
        body=shapes.RetentionRequest,
        responses={204: ResponseSpec("The version has the requested retention.")},
        raises=(*_VERSION_ERRORS, errors.ObjectLocked),
    )
    async def set_retention(self, request: Request, write: WriteOptions, body: shapes.RetentionRequest) -> Response:
        retention = to_retention(body.mode, body.retain_until_ms)
        command = command_from(
            SetRetention, body, path=paths.normalize(body.path), revision=body.revision, retention=retention
        )
        await self.service.proposer.write(command, write)
        return Response(status=204)

    @json_write_endpoint(
        "POST /v1/legal-hold",
        "Place or remove the legal hold on a version.",
        body=shapes.LegalHoldRequest,
        responses={204: ResponseSpec("The legal hold was placed or removed.")},
        raises=_VERSION_ERRORS,
    )
    async def set_legal_hold(self, request: Request, write: WriteOptions, body: shapes.LegalHoldRequest) -> Response:
        command = command_from(SetLegalHold, body, path=paths.normalize(body.path), revision=body.revision)
        await self.service.proposer.write(command, write)
        return Response(status=204)


def object_lock_configuration_command(path: str, body: shapes.ObjectLockConfigRequest) -> ConfigureObjectLock:
    default = None if body.mode is None else DefaultRetention(body.mode, body.days, body.years)
    return ConfigureObjectLock(paths.normalize(path), default)


def _visible_configurations(reader: Reader) -> list[ObjectLockConfiguration]:
    tops = readable_roots("get-settings")
    return [
        one
        for one in reader.run_query(load_object_lock_configurations)
        if any(paths.is_inside(one.path, top) or paths.is_inside(top, one.path) for top in tops)
    ]


def object_lock_configuration_json(one: ObjectLockConfiguration) -> dict[str, Any]:
    return {"path": one.path} | {name: getattr(one.default, name, None) for name in ("mode", "days", "years")}


def _locked_version_json(one: LockedVersion) -> dict[str, Any]:
    stat, lock = one.stat, object_lock_json(one.lock)
    return {
        "path": stat.path,
        "revision": stat.revision,
        "at": one.at,
        "size": stat.size,
        "modified_ms": stat.modified_ms,
        "object_lock": lock,
    }
