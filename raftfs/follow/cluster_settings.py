"""Optional replication of tokens, bindings, quotas, settings and bucket policies. They have no revisions, so their
current state is copied.

Sessions and personal keys are never copied: only a sign-in at a cluster can tell that their owner still has access.
"""

from __future__ import annotations

import logging
import time
from contextlib import suppress
from typing import Final
from urllib.parse import quote

from raftfs import paths
from raftfs.client import AsyncClient
from raftfs.client.api.shares import revoke_token_and_its_shares
from raftfs.client.http.request import Request, json_request
from raftfs.errors import (
    AlreadyExists,
    Forbidden,
    InvalidRequest,
    NoSuchRoute,
    NotADirectory,
    NotFound,
    UpgradeUnfinished,
)
from raftfs.follow.advice import UPGRADE_THE_TARGET
from raftfs.follow.batch import is_replicated
from raftfs.follow.target import Standby
from raftfs.models import TokenEntry, TokenList
from raftfs.models.bucket_policy import PolicyEntry, PolicyRequest
from raftfs.models.sign_in import Binding

log = logging.getLogger(__name__)

EXTRAS: Final = ("bindings", "policies", "quotas", "settings", "tokens")
_EXPIRY_SKEW_MS_MAX: Final = 3_600_000  # clock skew can make a replicated token expire later than the original


class ClusterConfigReplicator:
    """Copies the source's tokens, bindings, quotas, settings and bucket policies (the *extras*) to the standby."""

    def __init__(self, source: AsyncClient, target: Standby) -> None:
        self._source, self._target = source, target
        self._warned: set[str] = set()

    async def replicate(self) -> None:
        steps = (
            self._replicate_bindings, self._replicate_policies, self._replicate_quotas, self._replicate_settings,
            self._replicate_tokens,
        )  # fmt: skip
        for kind, work in zip(EXTRAS, steps, strict=True):
            if kind in self._target.status.copied.extras:
                await work()

    async def _replicate_bindings(self) -> None:
        """Replace the standby's bindings with the source's. One that cannot be copied is deleted on the standby, which
        must not grant more than the source does."""
        target = self._target.client
        expected, present = await _list_bindings(self._source), await _list_bindings(target)
        if expected is None:
            self._warn_once("the list of bindings", "the source or its frontend is too old")
            return
        for name in sorted(expected.keys() | (present or {}).keys()):
            if (binding := expected.get(name)) == (copy := (present or {}).get(name)):
                continue
            if binding is not None:
                grants = [f"{grant.role}:{grant.prefix}" for grant in binding.grants]
                try:
                    await target.binding_set(name, binding.provider, binding.claim, binding.value, grants)
                    continue
                except (NoSuchRoute, UpgradeUnfinished):
                    self._warn_once(f"the binding {name}", UPGRADE_THE_TARGET)
                except (InvalidRequest, NotFound) as error:
                    self._warn_once(f"the binding {name}", error.detail)
            if copy is not None:
                with suppress(NotFound):
                    await target.binding_delete(name)

    async def _replicate_policies(self) -> None:
        """Copy the policies of the buckets that are replicated as a whole. A policy that cannot be copied is deleted on
        the standby, which must not publish more than the source does."""
        target, grants = self._target, (await self._source.whoami()).grants
        if not any(grant.prefix == paths.ROOT and grant.role != "reader" for grant in grants):  # shares would be hidden
            raise Forbidden("replicating policies requires the permission admin:/ or writer:/ at the source")
        await self._keep_ignoring_public_acls()
        theirs, own = await self._source.shares(), await target.client.shares()
        for share in theirs:
            if share.type == "public" and not share.policy and is_replicated(share.path, target.marker.paths):
                self._warn_once(
                    "access through public shares",
                    f"this affects {share.path} and any others in `raftfs share --list`, except for what S3 shows in "
                    "a bucket policy. Create them again after a failover",
                )
        expiring = {one.path for one in theirs if one.policy and one.expires_ms is not None}
        public = [one.path for one in (*theirs, *own) if one.type == "public"]
        for name in sorted({name for path in public for name in paths.components(path)[:1]}):
            what, route = f"the policy of /{name}", f"/v1/policies/{quote(name, safe='')}"
            if not is_replicated(f"/{name}", target.marker.paths):
                continue
            document = await _read_policy(self._source, route)
            if f"/{name}" in expiring:
                self._warn_once(what, "it expires with the access key that set it, and a copy would not")
                document = None
            if document == await _read_policy(target.client, route):
                continue
            if document is not None:
                try:
                    with suppress(NotFound):  # the bucket is not replicated yet
                        await target.client._fetch_json(
                            json_request("PUT", route, PolicyRequest(document=document), None), PolicyEntry
                        )
                        continue
                except (NoSuchRoute, UpgradeUnfinished):
                    self._warn_once(what, UPGRADE_THE_TARGET)
                except (AlreadyExists, InvalidRequest) as error:
                    self._warn_once(what, error.detail)
            if await _read_policy(target.client, route) is not None:
                await target.client._send_delete(route, None)

    async def _keep_ignoring_public_acls(self) -> None:
        """The public flags of files are replicated along with the policies, even if the settings are not."""
        target = self._target
        is_ignored = target.has_format_6 and (await self._source.cluster_settings()).ignore_public_acls
        if is_ignored and not (await target.client.cluster_settings()).ignore_public_acls:
            await target.client.cluster_configure({"ignore_public_acls": 1})

    async def _replicate_quotas(self) -> None:
        target, roots = self._target.client, self._target.marker.paths
        expected, present = [
            {
                one.path: (one.files_max, one.bytes_max)
                for one in await site.quota_list()
                if is_replicated(one.path, roots)
            }
            for site in (self._source, target)
        ]
        for path in expected.keys() | present.keys():
            if (quota := expected.get(path, (None, None))) != present.get(path):
                with suppress(NotFound, NotADirectory):  # the directory is not replicated yet
                    await target.set_quota(path, files_max=quota[0], bytes_max=quota[1])

    async def _replicate_settings(self) -> None:
        """Copy the settings that both clusters have; their data formats may differ."""
        expected = (await self._source.cluster_settings()).model_dump(exclude_none=True)
        present = (await self._target.client.cluster_settings()).model_dump(exclude_none=True)
        if changes := {name: value for name, value in expected.items() if present.get(name, value) != value}:
            await self._target.client.cluster_configure(changes)
        if "snapshot_every_s" not in expected:  # the source has not been upgraded yet
            return
        is_upgraded = "snapshot_every_s" in present
        if expected["snapshot_every_s"] and not is_upgraded:
            self._warn_once("the snapshot schedule", UPGRADE_THE_TARGET)
        try:
            origins = await self._source.cluster_cors()
            if is_upgraded and origins != await self._target.client.cluster_cors():
                await self._target.client.set_cluster_cors(origins)
            elif origins and not is_upgraded:
                self._warn_once("the default for CORS", UPGRADE_THE_TARGET)
        except NoSuchRoute:
            self._warn_once("the default for CORS", "a frontend is too old: upgrade it")

    async def _replicate_tokens(self) -> None:
        """Create and revoke tokens to match the source, keeping those created on the standby. Revoking a token also
        revokes its share links on the standby, because the source does not record whether the token was stolen."""
        target = self._target
        expected, present = await _list_unexpired_tokens(self._source), await _list_unexpired_tokens(target.client)
        copies = set(target.status.copied.tokens)
        for name in sorted(copies & present.keys()):
            if name not in expected or not _is_same_token(present[name], expected[name]):
                with suppress(NotFound):
                    await revoke_token_and_its_shares(target.client, name)
                del present[name]
        for name in expected.keys() & present.keys() - copies:
            self._warn_once(f"the access token {name}", "the target already has its own token with that name")
        missing = expected.keys() - present.keys()
        if (names := sorted(copies & present.keys() | missing)) != sorted(copies):
            await target.commit(target.marker, copied=target.status.copied.model_copy(update={"tokens": names}))
        for name in sorted(missing):
            try:
                await self._create_token(expected[name])
            except (AlreadyExists, InvalidRequest, NotFound, UpgradeUnfinished) as error:
                self._warn_once(f"the access token {name}", error.detail)

    async def _create_token(self, token: TokenEntry) -> None:
        await self._target.client._register_credential(
            token.name, [f"{grant.role}:{grant.prefix}" for grant in token.grants],
            None if token.expires_ms is None else max(0.001, token.expires_ms / 1000 - time.time()),
            token.requests_per_s, None, sha256=token.sha256, certificate=token.sha256 is None,
            s3_secret=await self._source.token_s3_secret(token.name) if token.s3 else None,
        )  # fmt: skip

    def _warn_once(self, what: str, reason: str) -> None:
        if what not in self._warned:
            self._warned.add(what)
            log.warning("%s is not replicated: %s", what, reason)


async def _list_bindings(client: AsyncClient) -> dict[str, Binding] | None:
    try:
        return {one.name: one for one in await client.binding_list()}
    except (NoSuchRoute, UpgradeUnfinished):  # an older release
        return None


async def _read_policy(client: AsyncClient, route: str) -> str | None:
    try:
        return (await client._fetch_json(Request("GET", route), PolicyEntry)).document
    except NoSuchRoute:  # an older release
        return None


async def _list_unexpired_tokens(client: AsyncClient) -> dict[str, TokenEntry]:
    found = (await client._fetch_json(Request("GET", "/v1/tokens", query={"hashes": "true"}), TokenList)).tokens
    return {one.name: one for one in found if one.expires_ms is None or one.expires_ms > time.time() * 1000}


def _is_same_token(copy: TokenEntry, token: TokenEntry) -> bool:
    if (copy.sha256, copy.grants, copy.requests_per_s) != (token.sha256, token.grants, token.requests_per_s):
        return False
    if copy.expires_ms is None or token.expires_ms is None:
        return copy.expires_ms == token.expires_ms
    return copy.expires_ms <= token.expires_ms + _EXPIRY_SKEW_MS_MAX
