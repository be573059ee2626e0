"""The server of an S3 endpoint."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import AsyncExitStack
from types import MappingProxyType
from typing import NamedTuple

from raftfs.http.gateway_server import GatewayServer
from raftfs.limits import REQUEST_DEADLINE_S_DEFAULT
from raftfs.net.tls import Credentials
from raftfs.outgoing.webhook import Webhook
from raftfs.s3.auth.access_keys import Keys
from raftfs.s3.call import Settings
from raftfs.s3.gateway import Gateway
from raftfs.s3.notify.notifier import Notifier


class S3Config(NamedTuple):
    """Configuration of an S3 endpoint. ``listen``: ``host:port``; port 0 takes a free one. ``tls``: None for HTTP
    without TLS. ``deadline_s``: the time that a request may take. ``receivers``: where the notifications of
    buckets can go, by name."""

    listen: str
    settings: Settings = Settings()
    tls: Credentials | None = None
    deadline_s: float = REQUEST_DEADLINE_S_DEFAULT
    receivers: Mapping[str, Webhook] = MappingProxyType({})


class S3Server(GatewayServer):
    """Serves S3 on a port of its own. ``keys``: the access keys with which signatures are verified."""

    name = "S3 endpoint"
    route = "s3"

    def __init__(self, config: S3Config, keys: Keys) -> None:
        super().__init__(config.listen, config.tls)
        self._config, self._keys = config, keys

    def open(self, stack: AsyncExitStack) -> Gateway:
        stack.push_async_callback(self._keys.close)
        config, store = self._config, self._keys.own
        notifiers = [Notifier(store, name, hook, config.settings.region) for name, hook in config.receivers.items()]
        stack.push_async_callback(_cancel, [asyncio.create_task(each.run()) for each in notifiers])
        gateway = Gateway(self._keys, config.settings, config.deadline_s, {each.name: each.file for each in notifiers})
        stack.push_async_callback(gateway.close)
        self.lane = gateway.lane
        return gateway


async def _cancel(tasks: list[asyncio.Task[None]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
