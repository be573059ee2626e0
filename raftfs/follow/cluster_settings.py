"""Optional replication of tokens, quotas and settings. They have no revisions, so their current state is copied."""

from __future__ import annotations

import logging
import time
from contextlib import suppress
from typing import Final

from raftfs.client import AsyncClient
from raftfs.client.api.shares import revoke_token_and_its_shares
from raftfs.client.http.request import Request
from raftfs.errors import AlreadyExists, InvalidRequest, NoSuchRoute, NotADirectory, NotFound, UpgradeUnfinished
from raftfs.follow.batch import is_replicated
from raftfs.follow.target import Standby
from raftfs.models import TokenEntry, TokenList

log = logging.getLogger(__name__)

EXTRAS: Final = ("quotas", "settings", "tokens")
_EXPIRY_SKEW_MS_MAX: Final = 3_600_000  # clock skew can make a replicated token expire later than the original


class ClusterConfigReplicator:
    """Copies the source's tokens, quotas and settings (the *extras*) to the standby."""

    def __init__(self, source: AsyncClient, target: Standby) -> None:
        self._source, self._target = source, target
        self._warned_tokens: set[str] = set()

    async def replicate(self) -> None:
        steps = (self._replicate_quotas, self._replicate_settings, self._replicate_tokens)
        for kind, work in zip(EXTRAS, steps, strict=True):
            if kind in self._target.status.copied.extras:
                await work()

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
        with suppress(NoSuchRoute, UpgradeUnfinished):  # one of the clusters has not been upgraded yet
            if (origins := await self._source.cluster_cors()) != await self._target.client.cluster_cors():
                await self._target.client.set_cluster_cors(origins)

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
            self._warn_once(name, "the target already has its own token with that name")
        missing = expected.keys() - present.keys()
        if (names := sorted(copies & present.keys() | missing)) != sorted(copies):
            await target.commit(target.marker, copied=target.status.copied.model_copy(update={"tokens": names}))
        for name in sorted(missing):
            try:
                await self._create_token(expected[name])
            except (AlreadyExists, InvalidRequest, NotFound, UpgradeUnfinished) as error:
                self._warn_once(name, error.detail)

    async def _create_token(self, token: TokenEntry) -> None:
        await self._target.client._register_credential(
            token.name, [f"{grant.role}:{grant.prefix}" for grant in token.grants],
            None if token.expires_ms is None else max(0.001, token.expires_ms / 1000 - time.time()),
            token.requests_per_s, None, sha256=token.sha256, certificate=token.sha256 is None,
            s3_secret=await self._source.token_s3_secret(token.name) if token.s3 else None,
        )  # fmt: skip

    def _warn_once(self, name: str, reason: str) -> None:
        if name not in self._warned_tokens:
            self._warned_tokens.add(name)
            log.warning("the access token %s is not replicated: %s", name, reason)


async def _list_unexpired_tokens(client: AsyncClient) -> dict[str, TokenEntry]:
    found = (await client._fetch_json(Request("GET", "/v1/tokens", query={"hashes": "true"}), TokenList)).tokens
    return {one.name: one for one in found if one.expires_ms is None or one.expires_ms > time.time() * 1000}


def _is_same_token(copy: TokenEntry, token: TokenEntry) -> bool:
    if (copy.sha256, copy.grants, copy.requests_per_s) != (token.sha256, token.grants, token.requests_per_s):
        return False
    if copy.expires_ms is None or token.expires_ms is None:
        return copy.expires_ms == token.expires_ms
    return copy.expires_ms <= token.expires_ms + _EXPIRY_SKEW_MS_MAX
