"""The eviction of idle access keys from a gateway's cache."""

from __future__ import annotations

import asyncio

import pytest

from raftfs.client.gateway_client import GatewayClient
from raftfs.s3.auth.access_keys import AccessKeyCache
from tests.s3.conftest import Endpoint


async def test_idle_key_is_evicted_and_its_client_closed_once_its_requests_have_ended(endpoint: Endpoint) -> None:
    keys, may_end = AccessKeyCache(endpoint.fs.options, idle_s=0), asyncio.Event()
    started = asyncio.get_running_loop().create_future()

    async def long_request() -> GatewayClient:
        store = keys.client_for_key(endpoint.key, await keys.get_secret(endpoint.key))
        started.set_result(None)
        await may_end.wait()
        await store.stat("/")
        return store

    try:
        request = asyncio.create_task(long_request())
        await started
        assert await keys.get_secret("unknown") is None  # every read of a secret evicts the idle keys
        may_end.set()
        store = await request
        assert await keys.get_secret("unknown") is None
        assert keys.cached_secret(endpoint.key) is None
        with pytest.raises(RuntimeError, match="closed"):
            await store.stat("/")
        await keys.client_for_key(endpoint.key, await keys.get_secret(endpoint.key)).stat("/")
    finally:
        await keys.close()
