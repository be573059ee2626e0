"""``/v1/buckets``: the top-level directories with their S3 settings, history policy, public access and usage."""

from contextlib import suppress
from functools import partial
from typing import Any, Final

import msgspec

from raftfs import errors, limits
from raftfs.common import buckets, paths
from raftfs.common.buckets import MalformedSetting, Versioning
from raftfs.common.disk.cached_reads import when_cached
from raftfs.common.http import Request, Response, json_response
from raftfs.models import buckets as models
from raftfs.models.public_access import in_effect
from raftfs.server.api.files.bucket_policies import bucket_path, read_policy_document
from raftfs.server.api.files.history_policies import history_policy_model
from raftfs.server.api.files.object_lock import object_lock_configuration_command, object_lock_configuration_json
from raftfs.server.api.files.quotas import quota_json
from raftfs.server.api.protocol.json_writes import json_write_endpoint
from raftfs.server.api.protocol.new_values import reject_new_mistakes
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.options import parse_read_options
from raftfs.server.api.protocol.parameters import CURSOR, FLAG_SCHEMA, FRESHNESS_QUERY, int_schema
from raftfs.server.service import ReadOptions, WriteOptions, public_shares, required_actions
from raftfs.server.service.authorization import has_role, readable_subtrees, require_role
from raftfs.server.service.proposals import request_fingerprint
from raftfs.server.service.public_sources import PublicSources
from raftfs.server.service.visible_past import select_subtrees
from raftfs.server.state import Reader, cursor_revision
from raftfs.server.state.commands import (
    ConfigureBucket,
    MakeDirectory,
    Operation,
    Remove,
    SetMetadata,
    Transaction,
)
from raftfs.server.state.files.quotas import load_quota
from raftfs.server.state.queries.key_history import KeyHistoryPage
from raftfs.server.state.reads.access import read_public_shares_of
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.history import fill_version_ids, list_key_history, read_kept_usage
from raftfs.server.state.reads.listings import list_entries
from raftfs.server.state.version_tables.history_policies import find_history_policy, list_history_policies_in
from raftfs.server.state.version_tables.locked_versions import find_object_lock_configuration

USAGE_LISTING_WAIT_S_MAX: Final = 2.0  # like USAGE_WAIT_S_MAX, for a page of buckets

_BUCKET_RESPONSE: Final = ResponseSpec("The bucket.", models.Bucket)
_LIMIT: Final = Parameter(
    "limit",
    "The maximum number of buckets per page.",
    int_schema(1, limits.PAGE_BUCKETS_MAX, limits.PAGE_BUCKETS_MAX),
)
_HISTORY_BYTES: Final = Parameter(
    "history_bytes", "Measure the history of each bucket, which can take two seconds.", FLAG_SCHEMA
)
_FORCE: Final = Parameter("force", "Delete the bucket even if it has files or versions.", FLAG_SCHEMA)


class BucketRoutes(RouteGroup):
    @operation(
        "GET /v1/buckets",
        "List the buckets that you are permitted to read.",
        text="A page can be short, or even empty, and still be followed by another page; check `next`.",
        query=(*FRESHNESS_QUERY, _LIMIT, CURSOR, _HISTORY_BYTES),
        responses={200: ResponseSpec("One page of buckets, sorted by name.", models.BucketList)},
    )
    async def list(self, request: Request) -> Response:
        cursor = request.query.get("cursor")
        read = partial(read_bucket_page, cursor, request.query.get("limit"), self._now_ms())
        page, _ = await self.service.files.query(None, parse_read_options(request), read, cursor=cursor)
        if request.query.get("history_bytes") and page.buckets:
            wait_s = min(request.remaining_s() / 2, USAGE_LISTING_WAIT_S_MAX)
            if (sizes := await self.service.disk_usage.measure_histories(wait_s)) is not None:
                for bucket in page.buckets:
                    bucket.history_bytes = sizes[bucket.name]
        return json_response(page)

    @operation(
        "GET /v1/buckets/{name}",
        "Get the settings and usage of a bucket.",
        query=FRESHNESS_QUERY,
        responses={200: _BUCKET_RESPONSE},
        raises=(errors.NotFound,),
    )
    async def get(self, request: Request) -> Response:
        path = bucket_path(request)
        read = partial(_read_bucket, path, self._now_ms())
        bucket, _ = await self.service.files.query(path, parse_read_options(request), read, needed="get-settings")
        if bucket is None:
            raise errors.NotFound(f"there is no bucket {path[1:]}")
        return json_response(bucket)

    @json_write_endpoint(
        "PUT /v1/buckets/{name}",
        "Create a bucket.",
        text=f"Requires the action `create-bucket`. The name has {models.NEW_NAME_RULE}. The bucket is private, "
        "even if an earlier bucket with this name was public.",
        body=models.BucketRequest,
        responses={201: _BUCKET_RESPONSE},
        raises=(errors.AlreadyExists,),
    )
    async def create(self, request: Request, write: WriteOptions, body: models.BucketRequest) -> Response:
        path = bucket_path(request)
        if not models.is_new_bucket_name(path[1:]):
            detail = f"{path[1:]!r} is not a valid name for a bucket: use {models.NEW_NAME_RULE}"
            raise errors.InvalidRequest(detail, outcome="not_applied")
        require_role("create-bucket", path)
        await self.service.proposer.read_barrier_as_leader(write)
        body = self._with_default_settings(body)
        steps: list[Operation] = [MakeDirectory(path)]
        if body.setting_names:
            configure = configure_command(path, body, None)
            await reject_new_mistakes(self.service, request, write, configure)
            steps.append(configure)
        steps.append(SetMetadata(path, {**buckets.CREATION_MARK}))
        if body.object_lock is not None:
            steps.append(object_lock_configuration_command(path, body.object_lock))

        try:
            await self.service.transactions.run(Transaction([], steps), {}, write)
        except errors.AlreadyExists:
            raise errors.AlreadyExists(f"{path} already exists", outcome="not_applied") from None
        return await when_cached(self._written_response, path, 201)

    @json_write_endpoint(
        "PATCH /v1/buckets/{name}",
        "Change settings of a bucket atomically.",
        text="Requires each setting's action. A bucket's history policy, ACL, policy, quota and object lock have "
        "their own routes: `/v1/history-policies`, `/v1/shares`, `/v1/policies`, `/v1/quotas` and `/v1/object-lock`.",
        body=models.BucketPatch,
        responses={200: _BUCKET_RESPONSE},
        raises=(
            errors.NotFound,
            errors.NotADirectory,
            errors.Conflict,
            errors.PreconditionFailed,
            errors.ObjectLocked,
        ),
    )
    async def configure(self, request: Request, write: WriteOptions, body: models.BucketPatch) -> Response:
        path = bucket_path(request)
        command = configure_command(path, body, body.if_match)
        require_role(required_actions.to_configure(command.names), path)
        await reject_new_mistakes(self.service, request, write, command)
        await self.service.proposer.read_barrier_as_leader(write)
        if body.ownership == "BucketOwnerEnforced" and _shows_public_acl(self.service.reader, path, self._now_ms()):
            detail = f"BucketOwnerEnforced disables ACLs, but {path} has the ACL public-read: make it private first"
            raise errors.Conflict(detail, outcome="not_applied")
        await self.service.proposer.propose(
            command, timeout_s=write.timeout_s, key=write.key, request_hash=request_fingerprint(command)
        )
        return await when_cached(self._written_response, path, 200)

    @json_write_endpoint(
        "DELETE /v1/buckets/{name}",
        "Delete a bucket, and end its share links and public access.",
        text="Requires the action `delete-bucket`. The bucket and its versions can be restored until the "
        "cluster's `history_age_s` has passed.",
        query=(_FORCE,),
        responses={204: ResponseSpec("The bucket was deleted.")},
        raises=(errors.NotFound, errors.NotADirectory, errors.DirectoryNotEmpty, errors.ObjectLocked),
    )
    async def delete(self, request: Request, write: WriteOptions) -> Response:
        path = bucket_path(request)
        is_forced = bool(request.query.get("force"))
        command = Remove(path, "directory", recursive=is_forced)
        self.service.access.authorize(command)
        await self.service.proposer.read_barrier_as_leader(write)
        if not is_forced:  # the search for versions takes many reads
            command = Remove(path, "directory", unchanged_since=self.service.reader.applied_position().revision)
        if not is_forced and await self._has_versions(path, request):
            raise errors.DirectoryNotEmpty(f"the bucket {path[1:]} has files or versions", outcome="not_applied")
        await self.service.proposer.write(command, write)
        return Response(status=204)

    def _with_default_settings(self, body: models.BucketRequest) -> models.BucketRequest:
        if body.versioning is not None or body.object_lock is not None or "expendable_history" in body.setting_names:
            return body
        return body.model_copy(update={"expendable_history": True})

    async def _has_versions(self, path: str, request: Request) -> bool:
        """Return True if the bucket has versions that a history policy keeps or that S3 clients see."""
        reader = self.service.reader
        kept_files, _ = await when_cached(reader.run_query, read_kept_usage, path)
        with reader.transaction():
            stat = reader.run_query(stat_path, path)
            if stat is None or not stat.is_directory:
                return False
            has_policy = reader.run_query(find_history_policy, path) or any(
                not one.ended_ms for one in reader.run_query(list_history_policies_in, path)
            )
        try:
            versioning = buckets.decode_versioning(stat.metadata)
        except MalformedSetting:
            versioning = Versioning("Enabled", (0,))  # hides no version
        if versioning.status is None:
            return bool(has_policy and kept_files)

        page = KeyHistoryPage([], [], after="")
        while page.after is not None:
            read = partial(_read_next_versions, path, page)
            options = ReadOptions(timeout_s=request.remaining_s())
            page, _ = await self.service.files.query(path, options, read, needed="delete-bucket")
            for one in page.entries:
                if one.is_hidden:
                    continue
                if one.until is None or (has_policy and one.is_kept) or not versioning.predates(one.until):
                    return True
        return False

    def _written_response(self, path: str, status: int) -> Response:
        with self.service.reader.transaction():
            bucket = _read_bucket(path, self._now_ms(), self.service.reader)
        if bucket is None:
            raise errors.NotFound(f"{path} was deleted while the request was in progress", outcome="applied")
        return json_response(bucket, status=status)

    def _now_ms(self) -> int:
        return self.service.context.consensus.clocks.time_ms()


def configure_command(path: str, settings: models.BucketSettings, if_match: int | None) -> ConfigureBucket:
    return ConfigureBucket(paths.normalize(path), settings.setting_names, settings.to_configuration(), if_match)


def _read_next_versions(path: str, previous: KeyHistoryPage, reader: Reader) -> KeyHistoryPage:
    after = previous.after or ""
    page = reader.run_query(
        list_key_history, path, limit=limits.PAGE_ENTRIES_DEFAULT, after=after, before=previous.before
    )
    with suppress(MalformedSetting):  # then no version is marked as hidden
        reader.run_query(fill_version_ids, page.entries, [])
    return page


def read_bucket_page(cursor: str | None, limit: int, now_ms: int, reader: Reader) -> models.BucketList:
    tops = readable_subtrees(paths.ROOT, "get-settings")
    if cursor is not None:
        tops = [*select_subtrees(reader, "get-settings", paths.ROOT, tops, cursor_revision(cursor))]
    page = reader.run_query(list_entries, paths.ROOT, limit=limit, cursor=cursor, tops=tops)
    found = []
    for stat in page.entries:
        if not (stat.is_directory and models.is_bucket_name(stat.path[1:]) and has_role("get-settings", stat.path)):
            continue
        if (bucket := _read_bucket(stat.path, now_ms, reader)) is not None:  # later pages list an earlier revision
            found.append(bucket)
    return models.BucketList(buckets=found, next=page.next)


def _read_bucket(path: str, now_ms: int, reader: Reader) -> models.Bucket | None:
    stat = reader.run_query(stat_path, path)
    quota = reader.run_query(load_quota, path)
    if stat is None or quota is None:
        return None
    settings, malformed = _decode_settings(stat.metadata)
    lock = reader.run_query(find_object_lock_configuration, path)
    sources = PublicSources(reader, now_ms).explain(path, stat, with_contents=True)
    return models.Bucket.model_validate(
        {
            "name": path[1:],
            "created_ms": stat.created_ms,
            "revision": stat.revision,
            **settings,
            "errors": malformed,
            "history_policy": history_policy_model(reader.run_query(find_history_policy, path)),
            "public": _has_own_share(reader, path, now_ms),
            "policy": read_policy_document(path, now_ms, reader),
            "is_public": any(not source.is_acl_of_object for source in in_effect(sources)),
            "quota": quota_json(quota),
            "object_lock": None if lock is None else object_lock_configuration_json(lock),
        }
    )


def _shows_public_acl(reader: Reader, path: str, now_ms: int) -> bool:
    return _has_own_share(reader, path, now_ms) or public_shares.find_bucket_acl(reader, path) is not None


def _has_own_share(reader: Reader, path: str, now_ms: int) -> bool:
    return any(map(public_shares.is_unrestricted, reader.run_query(read_public_shares_of, path, now_ms)))


def _decode_settings(metadata: dict[str, str]) -> tuple[dict[str, Any], dict[str, str]]:
    """Return the valid settings, and a message for each malformed one."""
    settings = {}
    malformed = {}
    for name in buckets.SETTING_KEYS:
        try:
            if name == "versioning":
                settings[name] = buckets.decode_versioning(metadata).status
            else:
                settings[name] = msgspec.to_builtins(buckets.decode_setting(metadata, name))
        except MalformedSetting as error:
            malformed[name] = str(error)
    return settings, malformed
