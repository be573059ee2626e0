"""Access keys: their cached secrets, and for each key a view of the gateway's client that uses the key's token."""

import asyncio
import dataclasses
import time
from functools import partial
from typing import Final

from cachetools import FIFOCache

from raftfs.client.gateway_client import GatewayClient
from raftfs.client.http.credentials import Credentials
from raftfs.client.options import Options
from raftfs.common.contexts import fresh_context
from raftfs.common.net.tokens import digest_of, s3_token
from raftfs.common.redaction import Secret, redact
from raftfs.errors import NotFound
from raftfs.models import KeyRestriction

_CACHE_TTL_S: Final = 10.0
_REFRESH_S: Final = 8.0
_CACHED_KEYS_MAX: Final = 10_000
_IDLE_S: Final = 120.0


@dataclasses.dataclass
class _Key:
    store: GatewayClient
    restriction: KeyRestriction | None
    read_s: float  # when the secret was last read


class AccessKeyCache:
    """A cache of the access keys that this gateway has seen. ``options`` holds the gateway's own endpoints and
    credentials. Without credentials, the cluster has no access control.

    Revocation takes effect with the next request. If ``nodes_check_tokens``, the nodes reject the requests of a revoked
    key's client, so secrets can be cached. Otherwise (nodes that ignore the gateway's credentials) every request
    waits for a linearizable read of the secret, sent after the request arrived.

    Temporary keys come and go, so a key is evicted ``idle_s`` after its last lookup. Its requests continue.
    """

    def __init__(self, options: Options, *, idle_s: float = _IDLE_S, refresh_s: float = _REFRESH_S) -> None:
        self._options = options
        self._refresh_s = refresh_s
        self._idle_s = idle_s
        self._next_eviction_s = 0.0
        self.gateway_store = GatewayClient._from_options(options)
        self.anonymous_store = self.gateway_store.acting_as(Credentials(is_public=True))  # for unsigned reads
        self.probe = self.gateway_store.acting_as(Credentials(options.token, is_public=True, is_probe=True))
        self._secrets = FIFOCache[str, tuple[float, str]](_CACHED_KEYS_MAX)  # access key → (time of the read, secret)
        self._seen_ids = FIFOCache[str, None](_CACHED_KEYS_MAX)  # of keys that exist or have existed
        self._reads_in_flight: dict[str, asyncio.Task[str | None]] = {}  # by access key
        self._queued_reads: dict[str, asyncio.Task[str | None]] = {}  # each waits for the key's read in flight
        self._has_credentials = options.token is not None or options.cert is not None
        self._auth_checked_s: float | None = None  # when ``nodes_check_tokens`` was last confirmed
        self._auth_check: asyncio.Task[bool] | None = None
        self.nodes_check_tokens = False
        self._keys: dict[tuple[str, str], _Key] = {}  # by access key and secret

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
        self._evict_idle_keys()
        now_s = time.monotonic()
        try:
            key, nodes_check_keys = await self.gateway_store.read_s3_secret(access_key)
        except NotFound:  # a missing key is not cached, as it may be created at any moment
            self._secrets.pop(access_key, None)
            return None
        if not self._has_credentials:
            self.nodes_check_tokens = nodes_check_keys
            self._auth_checked_s = now_s
        else:
            await self._check_access_control(now_s)
        secret = Secret(key.secret)
        self._secrets[access_key] = now_s, secret
        self._seen_ids[access_key] = None
        token = redact(s3_token(secret, access_key if key.chosen else None))
        store = self.gateway_store.acting_as(self._credentials_for(token))
        self._keys[access_key, secret] = _Key(store, key.restriction, time.monotonic())
        return secret

    async def _check_access_control(self, now_s: float) -> None:
        if self._auth_checked_s is not None and now_s - self._auth_checked_s < self._refresh_s:
            return
        if self._auth_check is None or self._auth_check.done():  # the lookups of many keys share one request
            self._auth_check = asyncio.create_task(self.gateway_store.has_access_control(), context=fresh_context())
        self.nodes_check_tokens = await self._auth_check
        self._auth_checked_s = now_s

    def _evict_idle_keys(self) -> None:
        if (now_s := time.monotonic()) < self._next_eviction_s:
            return
        self._next_eviction_s = now_s + self._idle_s / 4
        for (access_key, secret), key in [*self._keys.items()]:
            if now_s - key.read_s >= self._idle_s:
                del self._keys[access_key, secret]
                if self._secrets.get(access_key, (0, None))[1] == secret:
                    del self._secrets[access_key]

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

    def secret_for_fast_read(self, access_key: str) -> str | None:
        """Like ``cached_secret``, for a read that succeeds only if a node accepts the key's token. The secret's age is
        then irrelevant, so one lookup per period, which confirms that nodes check tokens, suffices for all keys."""
        cached = self._secrets.get(access_key)
        if cached is None or self._auth_checked_s is None or not self.nodes_check_tokens:
            return self.cached_secret(access_key)
        age_s = time.monotonic() - self._auth_checked_s
        if age_s >= _CACHE_TTL_S:
            return self.cached_secret(access_key)
        if age_s >= self._refresh_s and not (self._queued_reads or self._reads_in_flight):
            self.start_secret_read(access_key)
        _, secret = cached
        return secret

    def has_seen(self, access_key: str) -> bool:
        """Return True if this is the ID of a key that the gateway has looked up, even if it is no longer valid."""
        return access_key in self._seen_ids

    def client_for_key(self, access_key: str, secret: str) -> GatewayClient:
        """Return the client of a key whose secret came from this cache."""
        return self._keys[access_key, secret].store

    def restriction_of(self, access_key: str, secret: str) -> KeyRestriction | None:
        """Return the kind of restriction of a key whose secret came from this cache."""
        return self._keys[access_key, secret].restriction

    def anonymous_writer(self, bucket: str) -> GatewayClient:
        """Return the client for the unsigned writes to a bucket."""
        return self.gateway_store.acting_as(Credentials(self._options.token, anonymous_bucket=bucket))

    def _credentials_for(self, token: str) -> Credentials:
        if self._has_credentials:
            return Credentials(token)
        digest = digest_of(token)
        assert digest is not None
        return Credentials(s3_key_digest=digest.hex())

    async def close(self) -> None:
        reads = [*self._queued_reads.values(), *self._reads_in_flight.values()]
        for task in reads:
            task.cancel()
        await asyncio.gather(*reads, return_exceptions=True)
        await self.gateway_store.close()
