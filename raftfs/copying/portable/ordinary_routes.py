"""Reads and writes configuration through the ordinary routes, where a token for only a part of the tree cannot use
``/v1/configuration``.

These routes show no owners, authors, share links or personal keys, and cannot set times of creation.
"""

import time
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from typing import Any, Final

import msgspec

from raftfs.client import AsyncClient
from raftfs.client.http.request import Request
from raftfs.client.synchronization.methods import Snapshots
from raftfs.common import buckets, paths, permissions
from raftfs.common.net.tokens import HOLD_PREFIX
from raftfs.common.protocol.headers import CHECKS_ACTIONS
from raftfs.common.redaction import redact
from raftfs.common.revisions import StoreRevision
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.copying.portable.configuration import ACCESS_SECTIONS, NOUNS, Change, without_pause
from raftfs.copying.portable.omissions import Omissions
from raftfs.errors import Forbidden, NotADirectory, NotFound
from raftfs.models import Grant, ShareEntry, TokenEntry, TokenList
from raftfs.models import configuration as models
from raftfs.models.buckets import HistoryPolicy
from raftfs.models.configuration import Configuration, Section

NEEDS_ADMIN: Final = "this requires the permission admin:/"


class OrdinaryRouteReader:
    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self._s3_secrets: dict[str | None, str] = {}  # by the digest of their token, which is derived from them
        self._format = 0
        self._omissions = Omissions()

    async def read(
        self, sections: Collection[Section], omissions: Omissions, unrequested_reason: str | None
    ) -> Configuration:
        self._format = (await self._client.admin.cluster.status()).format or 0
        self._omissions = omissions
        readers: dict[Section, Callable[[], Awaitable[object]]] = {
            "settings": self._read_settings,
            "cors_origins": self._client.admin.cluster.cors,
            "buckets": self._read_buckets,
            "locks": self._read_locks,
            "history_policies": self._read_history_policies,
            "rules": self._read_rules,
            "bindings": self._read_bindings,
            "access_policies": self._skip_access_policies,
            "tokens": self._read_tokens,
            "links": self._count_links,
            "public_shares": self._read_public_shares,
            "snapshots": self._read_snapshots,
            "quotas": self._read_quotas,
        }
        fields: dict[str, Any] = {}
        for section, read in readers.items():
            if section in sections:
                fields[section] = await self._read_section(section, read)
            elif unrequested_reason is not None and section in models.SECRET_SECTIONS:
                omissions.add("configuration section", unrequested_reason, section)
        counters = models.Counters(revision=await self._client.revision())
        return Configuration(**fields, counters=counters, is_partial=True)

    async def _read_section(self, section: Section, read: Callable[[], Awaitable[object]]) -> object:
        if self._format > FORMAT_VERSION and section in ACCESS_SECTIONS:  # these routes would hide new restrictions
            reason = "the cluster is newer than this release of raftfs"
        else:
            try:
                return await read()
            except Forbidden as error:
                reason = error.detail
        self._omissions.add("configuration section", reason, section)
        return None

    async def _read_settings(self) -> dict[str, int]:
        return (await self._client.admin.cluster.settings()).model_dump(
            exclude=set(models.SITE_SETTINGS), exclude_none=True
        )

    async def _read_buckets(self) -> list[models.BucketRecord]:
        records = []
        async for entry in self._client.list(paths.ROOT):
            if entry.type != "directory":
                continue
            try:
                settings = msgspec.to_builtins(buckets.decode_configuration(entry.metadata))
            except buckets.MalformedSetting as error:
                self._omissions.add(NOUNS["buckets"], str(error), entry.path)
            else:
                records.append(models.BucketRecord(path=entry.path, **settings))
        return records

    async def _read_locks(self) -> list[models.LockRecord]:
        return [models.LockRecord(**one.model_dump()) for one in await self._client.admin.retention.show_all()]

    async def _read_history_policies(self) -> list[models.HistoryPolicyRecord]:
        return [
            models.HistoryPolicyRecord(path=one.path, ended_ms=one.ended_ms, **one.policy.model_dump())
            for one in await self._client.admin.history_policies.list()
            if one.policy is not None
        ]

    async def _read_rules(self) -> list[models.RulesRecord]:
        found = await self._client.admin.lifecycle.list()
        return [models.RulesRecord(path=one.path, rules=one.rules, paused=one.paused) for one in found]

    async def _read_bindings(self) -> list[models.BindingRecord]:
        records = []
        for binding in await self._client.admin.bindings.list():
            fields = binding.model_dump(include=set(models.BindingRecord.model_fields))
            if binding.claim:  # a record has only one form
                del fields["conditions"]
            records.append(models.BindingRecord(**fields))
        return records

    async def _skip_access_policies(self) -> None:
        """They matter only to users, which ``_read_tokens`` reports."""

    async def _read_tokens(self) -> list[models.TokenRecord]:
        request = Request("GET", "/v1/tokens", query={"hashes": "true"}, headers={CHECKS_ACTIONS: "true"})
        records = []
        for token in (await self._client._fetch_json(request, TokenList)).tokens:
            if token.expires_ms is None or token.expires_ms > time.time() * 1000:
                with suppress(NotFound):  # revoked in the meantime
                    records.append(await self._token_record(token))
        self._s3_secrets = {one.sha256: one.s3_secret for one in records if one.s3_secret is not None}
        for token in await self._client.admin.tokens.list():
            if token.policies is not None or token.parent is not None:
                self._omissions.add("user or service account", NEEDS_ADMIN, token.name)
        for token in await self._client.admin.tokens.list_person():
            if token.kind == "personal_key":
                self._omissions.add("personal key", NEEDS_ADMIN, token.name)
        return records

    async def _token_record(self, token: TokenEntry) -> models.TokenRecord:
        s3_secret = None
        if token.s3:
            s3_secret = redact(
                self._s3_secrets.get(token.sha256) or await self._client.admin.tokens.s3_secret(token.name)
            )
        creator = None
        if token.created_by is not None:
            provider, _, subject = token.created_by.partition(":")
            creator = models.PersonRecord(provider=provider, subject=subject)
        return models.TokenRecord(
            name=token.name,
            grants=token.grants,
            sha256=token.sha256,
            s3_secret=s3_secret,
            created_ms=token.created_ms,
            expires_ms=token.expires_ms,
            last_used_ms=token.last_used_ms,
            requests_per_s=token.requests_per_s,
            creator=creator,
        )

    async def _list_all_shares(self) -> list[ShareEntry]:
        grants = (await self._client.auth.whoami()).grants
        if not permissions.allows(grants, "publish", paths.ROOT):
            raise Forbidden("listing all shares requires the permission admin:/ or writer:/")
        return await self._client.shares.list()

    async def _count_links(self) -> list[models.LinkRecord] | None:
        links = [share for share in await self._list_all_shares() if share.type == "link"]
        for link in links:
            self._omissions.add(NOUNS["links"], NEEDS_ADMIN, link.path)
        return None if links else []

    async def _read_public_shares(self) -> list[models.PublicShareRecord]:
        """These routes do not show whether the share of a file is limited to a version."""
        records = []
        for share in await self._list_all_shares():
            if share.type != "public":
                continue
            if share.policy:
                if (document := await self._client.buckets.show_policy(share.path[1:])) is not None:
                    records.append(_public_share_record(share, policy=document))
            elif await self._is_file(share.path):
                self._omissions.add(NOUNS["public_shares"], NEEDS_ADMIN, share.path)
            else:
                records.append(_public_share_record(share, listing=share.listing))
        return records

    async def _is_file(self, path: str) -> bool:
        try:
            return (await self._client.stat(path)).type == "file"
        except NotFound, NotADirectory:
            return False

    async def _read_snapshots(self) -> list[models.SnapshotRecord]:
        return [
            models.SnapshotRecord(**one.model_dump())
            for one in await Snapshots(self._client).list()
            if one.locked or one.expires_ms is None or not one.name.startswith(HOLD_PREFIX)
        ]

    async def _read_quotas(self) -> list[models.QuotaRecord]:
        names = set(models.QuotaRecord.model_fields)
        return [models.QuotaRecord(**one.model_dump(include=names)) for one in await self._client.admin.quotas.list()]


def is_part_of_policy(path: str, listing: bool) -> bool:
    return path != paths.ROOT and not (buckets.is_bucket_path(path) and listing)


def _public_share_record(share: ShareEntry, **fields: Any) -> models.PublicShareRecord:
    return models.PublicShareRecord(
        path=share.path, maker=share.maker or "", created_ms=share.created_ms, expires_ms=share.expires_ms, **fields
    )


async def write_by_ordinary_route(client: AsyncClient, change: Change) -> None:
    """Write the new record of a change. Raises Forbidden if that would lose one of its restrictions."""
    match record := change.new:
        case models.HistoryPolicyRecord(ended_ms=None):
            await client.admin.history_policies.set(
                record.path, HistoryPolicy(age_s=record.age_s, versions=record.versions)
            )
        case models.RulesRecord():
            await client.admin.lifecycle.set(record.path, without_pause(record).rules)
        case models.QuotaRecord():
            await client.admin.quotas.set(record.path, files_max=record.files_max, bytes_max=record.bytes_max)
        case models.BindingRecord():
            await client.admin.bindings.create(
                record.name,
                record.provider,
                record.claim,
                record.value,
                _format(record.grants),
                conditions=record.conditions,
            )
        case models.AccessPolicyRecord():
            await client.admin.policies.set(record.name, record.document)
        case models.TokenRecord(personal_key=None, parent=None, policies=None, disabled=False):
            await _write_token(client, record, is_replacement=change.old is not None)
        case models.PublicShareRecord(version=None, suspended=False):
            await _write_public_share(client, record)
        case models.SnapshotRecord():
            await Snapshots(client).create(
                record.name,
                revision=StoreRevision(record.revision),
                expires_s=_remaining_s(record.expires_ms),
                locked=record.locked,
            )
        case _:
            raise Forbidden(NEEDS_ADMIN)


async def _write_token(client: AsyncClient, token: models.TokenRecord, *, is_replacement: bool) -> None:
    if is_replacement:
        with suppress(NotFound):
            await client.admin.tokens.revoke(token.name, shares=True)
    await client.admin.tokens._register_credential(
        token.name,
        _format(token.grants),
        _remaining_s(token.expires_ms),
        token.requests_per_s,
        None,
        sha256=token.sha256,
        certificate=token.sha256 is None,
        s3_secret=token.s3_secret,
    )


async def _write_public_share(client: AsyncClient, share: models.PublicShareRecord) -> None:
    if share.policy is not None and share.expires_ms is None:
        await client.buckets.set_policy(share.path[1:], share.policy)
    elif share.policy is None and not is_part_of_policy(share.path, share.listing):
        await client.shares.create(
            share.path, public=True, listing=share.listing, expires_s=_remaining_s(share.expires_ms)
        )
    else:
        raise Forbidden(NEEDS_ADMIN)


def _format(grants: Sequence[Grant]) -> list[str]:
    return [f"{grant.role}:{grant.prefix}" for grant in grants]


def _remaining_s(expires_ms: int | None) -> float | None:
    return None if expires_ms is None else max(0.001, expires_ms / 1000 - time.time())
