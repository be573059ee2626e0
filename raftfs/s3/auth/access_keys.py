"""Access keys: their cached secrets, and for each key a store client that uses the key's token."""

from __future__ import annotations

import asyncio
import dataclasses
import time
from functools import partial
from typing import Final

from raftfs.client.gateway_client import AclProbeClient, AnonymousClient, GatewayClient, S3KeyClient
from raftfs.client.options import Options, create_client_ignoring_env
from raftfs.errors import NotFound
from raftfs.net.tokens import digest_of, s3_token

_CACHE_TTL_S: Final = 10.0
_CACHED_KEYS_MAX: Final = 10_000


class AccessKeyCache:
    """A cache of the access keys that this gateway has seen. ``options`` holds the gateway's own endpoints and
    credentials. Without credentials, the cluster has no access control.

    Revocation takes effect with the next request. If ``nodes_check_tokens``, the nodes reject the requests of a revoked
    key's client, so secrets can be cached. Otherwise (older nodes without access control, or nodes that ignore the
    gateway's credentials) every request waits for a linearizable read of the secret, sent after the request arrived.
    """

    def __init__(self, options: Options) -> None:
        self._options = options
        self.gateway_store = GatewayClient.from_options(options)
        # For unsigned requests. Ignores the environment, which may contain the gateway's token.
        self.anonymous_store = create_client_ignoring_env(AnonymousClient, dataclasses.replace(options, token=None))
        self.acl_probe = create_client_ignoring_env(AclProbeClient, self.anonymous_store.options)
        self._secrets: dict[str, tuple[float, str]] = {}  # access key → (time of the read, secret)
        self._reads_in_flight: dict[str, asyncio.Task[str | None]] = {}  # by access key
        self._queued_reads: dict[str, asyncio.Task[str | None]] = {}  # each waits for the key's read in flight
        self._has_credentials = options.token is not None or options.cert is not None
        self._auth_checked_s: float | None = None
        self.nodes_check_tokens = False
        self._tokens: dict[tuple[str, str], str] = {}  # by access key and secret
        self._stores: dict[str, GatewayClient] = {}  # by token

    @property
    def endpoints(self) -> tuple[str, ...]:
        return self._options.endpoints

    async def get_secret(self, access_key: str) -> str | None:
        """Return the key's secret, or None for an unknown key. The cache is used only if the nodes check keys."""
        cached = self.cached_secret(access_key) if self.nodes_check_tokens else None
        return cached or await self.fetch_secret(access_key)

    async def fetch_secret(self, access_key: str) -> str | None:
        """Read the key's secret from the cluster, bypassing the cache."""
        return await asyncio.shield(self.start_secret_read(access_key))

    def start_secret_read(self, access_key: str) -> asyncio.Task[str | None]:
        """Return a task for a linearizable read of the secret, sent after this call. It is shared: do not cancel it."""
        if (task := self._queued_reads.get(access_key)) is None:
            task = self._queued_reads[access_key] = asyncio.create_task(self._read_and_cache_secret(access_key))
            task.add_done_callback(partial(self._on_secret_read_done, access_key))
        return task

    async def _read_and_cache_secret(self, access_key: str) -> str | None:
        if (previous := self._reads_in_flight.get(access_key)) is not None:
            await asyncio.wait([previous])
        self._reads_in_flight[access_key] = self._queued_reads.pop(access_key)
        now_s = time.monotonic()
        try:
            key, nodes_check_keys = await self.gateway_store.read_s3_secret(access_key)
        except NotFound:  # a missing key is not cached, as it may be created at any moment
            self._secrets.pop(access_key, None)
            return None
        if not self._has_credentials:
            self.nodes_check_tokens = nodes_check_keys
        elif self._auth_checked_s is None or now_s - self._auth_checked_s >= _CACHE_TTL_S:
            self.nodes_check_tokens = (await self.gateway_store.whoami()).name is not None
            self._auth_checked_s = now_s
        if len(self._secrets) >= _CACHED_KEYS_MAX:
            self._secrets.clear()
        self._secrets[access_key] = now_s, key.secret
        self._tokens[access_key, key.secret] = s3_token(key.secret, access_key if key.chosen else None)
        return key.secret

    def _on_secret_read_done(self, access_key: str, task: asyncio.Task[str | None]) -> None:
        if self._reads_in_flight.get(access_key) is task:
            del self._reads_in_flight[access_key]
        if not task.cancelled():
            task.exception()  # mark it as retrieved: all waiting requests may have been cancelled

    def cached_secret(self, access_key: str) -> str | None:
        """Return the cached secret of an access key, which may since have been revoked."""
        cached = self._secrets.get(access_key)
        if cached is not None and (time.monotonic() - cached[0] < _CACHE_TTL_S or access_key in self._reads_in_flight):
            return cached[1]  # while one request refreshes the secret, the others use the stale one
        return None

    def client_for_key(self, access_key: str, secret: str) -> GatewayClient:
        """Return the client of a key whose secret came from this cache."""
        if (token := self._tokens[access_key, secret]) not in self._stores:
            self._stores[token] = self._create_client(token)
        return self._stores[token]

    def _create_client(self, token: str) -> GatewayClient:
        if self._has_credentials:
            return GatewayClient.from_options(dataclasses.replace(self._options, token=token))
        digest = digest_of(token)
        assert digest is not None
        return S3KeyClient(self._options, digest)

    async def close(self) -> None:
        reads = [*self._queued_reads.values(), *self._reads_in_flight.values()]
        for task in reads:
            task.cancel()
        await asyncio.gather(*reads, return_exceptions=True)
        for store in (self.gateway_store, self.anonymous_store, self.acl_probe, *self._stores.values()):
            await store.close()
