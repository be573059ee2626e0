"""Access keys: their cached secrets, and for each key a store client that uses the key's token."""

from __future__ import annotations

import asyncio
import dataclasses
import time
import weakref
from functools import partial
from typing import Final

from raftfs.client.gateway_client import (
    AnonymousClient,
    AnonymousWriterClient,
    GatewayClient,
    PublicAccessProbe,
    S3KeyClient,
)
from raftfs.client.options import Options, create_client_ignoring_env
from raftfs.common.contexts import fresh_context
from raftfs.common.net.tokens import digest_of, s3_token
from raftfs.errors import NotFound
from raftfs.models import KeyRestriction

_CACHE_TTL_S: Final = 10.0
_REFRESH_S: Final = 8.0
_CACHED_KEYS_MAX: Final = 10_000
_IDLE_S: Final = 120.0


@dataclasses.dataclass
class _Key:
    """A key's token, its client once a request has needed one, and the tasks of the requests that got the client."""

    token: str
    restriction: KeyRestriction | None = None
    read_s: float = 0.0  # when the secret was last read, which happens every _CACHE_TTL_S while the key is in use
    stores: dict[str, GatewayClient] = dataclasses.field(default_factory=dict)  # by token, which rarely changes
    users: weakref.WeakSet[asyncio.Task[object]] = dataclasses.field(default_factory=weakref.WeakSet)


class AccessKeyCache:
    """A cache of the access keys that this gateway has seen. ``options`` holds the gateway's own endpoints and
    credentials. Without credentials, the cluster has no access control.

    Revocation takes effect with the next request. If ``nodes_check_tokens``, the nodes reject the requests of a revoked
    key's client, so secrets can be cached. Otherwise (older nodes without access control, or nodes that ignore the
    gateway's credentials) every request waits for a linearizable read of the secret, sent after the request arrived.

    Temporary keys come and go, so a key is evicted and its client closed once it has been unused for ``idle_s``. The
    default outlasts the requests on the fast paths, which have no task.
    """

    def __init__(self, options: Options, *, idle_s: float | None = None, refresh_s: float = _REFRESH_S) -> None:
        self._options = options
        self._refresh_s = refresh_s
        self._idle_s = _IDLE_S + options.deadline_s if idle_s is None else idle_s
        self._next_eviction_s = 0.0
        self.gateway_store = GatewayClient.from_options(options)
        # For unsigned requests. Ignores the environment, which may contain the gateway's token.
        self.anonymous_store = create_client_ignoring_env(AnonymousClient, dataclasses.replace(options, token=None))
        self.probe = PublicAccessProbe.from_options(options)
        self._secrets: dict[str, tuple[float, str]] = {}  # access key → (time of the read, secret)
        self._seen_ids: set[str] = set()  # of keys that exist or have existed
        self._reads_in_flight: dict[str, asyncio.Task[str | None]] = {}  # by access key
        self._queued_reads: dict[str, asyncio.Task[str | None]] = {}  # each waits for the key's read in flight
        self._has_credentials = options.token is not None or options.cert is not None
        self._auth_checked_s: float | None = None
        self.nodes_check_tokens = False
        self._keys: dict[tuple[str, str], _Key] = {}  # by access key and secret
        self._anonymous_writers: dict[str, GatewayClient] = {}  # by bucket

    @property
    def endpoints(self) -> tuple[str, ...]:
        return self._options.endpoints

    @property
    def nodes_have_audit_log(self) -> bool:
        """Only nodes with access control have one. Until the first check, credentials imply that they do."""
        return self._has_credentials and (self.nodes_check_tokens or self._auth_checked_s is None)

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
            task = self._queued_reads[access_key] = asyncio.create_task(
                self._read_and_cache_secret(access_key), context=fresh_context()
            )
            task.add_done_callback(partial(self._on_secret_read_done, access_key))
        return task

    async def _read_and_cache_secret(self, access_key: str) -> str | None:
        if (previous := self._reads_in_flight.get(access_key)) is not None:
            await asyncio.wait([previous])
        self._reads_in_flight[access_key] = self._queued_reads.pop(access_key)
        await self._evict_idle_keys()
        now_s = time.monotonic()
        try:
            key, nodes_check_keys = await self.gateway_store.read_s3_secret(access_key)
        except NotFound:  # a missing key is not cached, as it may be created at any moment
            self._secrets.pop(access_key, None)
            return None
        if not self._has_credentials:
            self.nodes_check_tokens = nodes_check_keys
        elif self._auth_checked_s is None or now_s - self._auth_checked_s >= self._refresh_s:
            self.nodes_check_tokens = (await self.gateway_store.auth.whoami()).name is not None
            self._auth_checked_s = now_s
        if len(self._secrets) >= _CACHED_KEYS_MAX:
            self._secrets.clear()
        self._secrets[access_key] = now_s, key.secret
        if len(self._seen_ids) >= _CACHED_KEYS_MAX:
            self._seen_ids.clear()
        self._seen_ids.add(access_key)
        token = s3_token(key.secret, access_key if key.chosen else None)
        known = self._keys.setdefault((access_key, key.secret), _Key(token))
        known.token, known.read_s = token, time.monotonic()
        known.restriction = key.restriction
        return key.secret

    async def _evict_idle_keys(self) -> None:
        if (now_s := time.monotonic()) < self._next_eviction_s:
            return
        self._next_eviction_s = now_s + self._idle_s / 4
        stores: list[GatewayClient] = []
        for (access_key, secret), key in [*self._keys.items()]:
            if now_s - key.read_s >= self._idle_s and all(task.done() for task in key.users):
                stores += self._keys.pop((access_key, secret)).stores.values()
                if self._secrets.get(access_key, (0, None))[1] == secret:
                    del self._secrets[access_key]
        await asyncio.shield(asyncio.gather(*(store.close() for store in stores)))

    def _on_secret_read_done(self, access_key: str, task: asyncio.Task[str | None]) -> None:
        if self._reads_in_flight.get(access_key) is task:
            del self._reads_in_flight[access_key]
        if not task.cancelled():
            task.exception()  # mark it as retrieved: all waiting requests may have been cancelled

    def cached_secret(self, access_key: str) -> str | None:
        """Return the cached secret of an access key, which may since have been revoked. It is refreshed before it
        expires, so that a busy key's requests stay on the fast paths."""
        cached = self._secrets.get(access_key)
        if cached is None:
            return None
        read_s, secret = cached
        age_s = time.monotonic() - read_s
        if age_s < self._refresh_s or access_key in self._reads_in_flight:
            return secret
        if age_s < _CACHE_TTL_S:
            self.start_secret_read(access_key)
            return secret
        return None

    def has_seen(self, access_key: str) -> bool:
        """Return True if this is the ID of a key that the gateway has looked up, even if it is no longer valid."""
        return access_key in self._seen_ids

    def client_for_key(self, access_key: str, secret: str) -> GatewayClient:
        """Return the client of a key whose secret came from this cache."""
        key = self._keys[access_key, secret]
        if (task := asyncio.current_task()) is not None:
            key.users.add(task)
        if key.token not in key.stores:
            key.stores[key.token] = self._create_client(key.token)
        return key.stores[key.token]

    def restriction_of(self, access_key: str, secret: str) -> KeyRestriction | None:
        """Return the kind of restriction of a key whose secret came from this cache."""
        return self._keys[access_key, secret].restriction

    def anonymous_writer(self, bucket: str) -> GatewayClient:
        """Return the client for the unsigned writes to a bucket. It is kept, so check the bucket's policy first."""
        if bucket not in self._anonymous_writers:
            self._anonymous_writers[bucket] = AnonymousWriterClient(self._options, bucket)
        return self._anonymous_writers[bucket]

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
        stores = [store for key in self._keys.values() for store in key.stores.values()]
        stores += self._anonymous_writers.values()
        for store in (self.gateway_store, self.anonymous_store, self.probe, *stores):
            await store.close()
