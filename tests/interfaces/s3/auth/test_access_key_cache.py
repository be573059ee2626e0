"""How a gateway's cache refreshes and evicts access keys."""

import asyncio
import weakref

from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from tests.interfaces.s3.conftest import Endpoint


async def test_idle_key_is_evicted_and_its_requests_continue(endpoint: Endpoint) -> None:
    keys = AccessKeyCache(endpoint.fs.options, idle_s=0)
    try:
        store = keys.client_for_key(endpoint.key, await keys.get_secret(endpoint.key))
        assert await keys.get_secret("unknown") is None  # every read of a secret evicts the idle keys
        assert keys.cached_secret(endpoint.key) is None
        assert (await store.auth.whoami()).name == endpoint.key
        await store.close()  # a view does not own the connections
        reference = weakref.ref(store)
        del store
        assert reference() is None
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


async def test_fast_reads_of_many_keys_start_one_lookup(endpoint: Endpoint) -> None:
    secrets = {name: endpoint.fs.admin.tokens.create(name, ["reader:/"], s3=True) for name in ("many-1", "many-2")}
    keys = AccessKeyCache(endpoint.fs.options, refresh_s=0)
    try:
        await asyncio.gather(*map(keys.get_secret, secrets))
        tasks_before = asyncio.all_tasks()
        assert {name: keys.secret_for_fast_read(name) for name in secrets} == secrets
        assert len(asyncio.all_tasks() - tasks_before) == 1
    finally:
        await keys.close()
