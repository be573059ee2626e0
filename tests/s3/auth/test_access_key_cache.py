"""How a gateway's cache refreshes and evicts access keys."""

from __future__ import annotations

import asyncio

import pytest

from raftfs.client.gateway_client import GatewayClient
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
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


async def test_secret_in_use_is_refreshed_before_it_expires(endpoint: Endpoint) -> None:
    secret = endpoint.fs.admin.tokens.create("refreshed", ["reader:/"], s3=True)
    keys = AccessKeyCache(endpoint.fs.options, refresh_s=0)
    try:
        await keys.get_secret("refreshed")
        tasks_before = asyncio.all_tasks()
        assert keys.cached_secret("refreshed") == secret
        (refresh,) = asyncio.all_tasks() - tasks_before
        assert await refresh == secret
    finally:
        await keys.close()
