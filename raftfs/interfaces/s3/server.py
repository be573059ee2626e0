"""The HTTP server of the S3 gateway."""

import asyncio
from collections.abc import Mapping
from contextlib import AsyncExitStack
from types import MappingProxyType
from typing import NamedTuple

from raftfs.client.caller_authenticator import CallerAuthenticator
from raftfs.common.http.gateway_server import GatewayServer
from raftfs.common.net.tls import Credentials
from raftfs.common.outgoing.webhook import Webhook
from raftfs.common.protocol.local_reads import ReplicaReader
from raftfs.common.workers import worker_index
from raftfs.interfaces.s3.admission import S3AdmissionPolicy
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from raftfs.interfaces.s3.call import S3GatewaySettings
from raftfs.interfaces.s3.gateway import S3Gateway
from raftfs.interfaces.s3.local_reads import LocalReads
from raftfs.interfaces.s3.notify.events import RecordFormat
from raftfs.interfaces.s3.notify.notifier import Notifier
from raftfs.limits import REQUEST_DEADLINE_S_DEFAULT


class S3Config(NamedTuple):
    """The configuration of an S3 server. ``listen`` is ``host:port``; port 0 picks a free port. ``deadline_s`` limits
    the duration of a request. ``receivers`` maps names to the webhooks that can receive bucket notifications, and
    ``record_formats`` maps names to their formats, if not that of AWS. ``local_replica`` enables local reads."""

    listen: str
    settings: S3GatewaySettings = S3GatewaySettings()
    tls: Credentials | None = None
    deadline_s: float = REQUEST_DEADLINE_S_DEFAULT
    receivers: Mapping[str, Webhook] = MappingProxyType({})
    record_formats: Mapping[str, RecordFormat] = MappingProxyType({})
    local_replica: ReplicaReader | None = None


class S3Server(GatewayServer):
    """Serves the S3 API on its own port and runs a notifier for each receiver."""

    name = "S3 endpoint"
    route = "s3"

    def __init__(self, config: S3Config, keys: AccessKeyCache) -> None:
        super().__init__(config.listen, config.tls)
        self._config, self._keys = config, keys
        self.admission_policy = S3AdmissionPolicy(config.settings.domains)
        self._scrapers: CallerAuthenticator | None = None

    def create_app(self, stack: AsyncExitStack) -> S3Gateway:
        stack.push_async_callback(self._keys.close)
        config, store = self._config, self._keys.gateway_store
        store.track_members()
        notifiers = [
            Notifier(store, name, hook, config.settings.region, config.record_formats.get(name, "aws"))
            for name, hook in config.receivers.items()
        ]
        if worker_index() == 0:  # each notifier that waits for the lease would add a log entry per second
            stack.push_async_callback(_cancel_tasks, [asyncio.create_task(each.run()) for each in notifiers])
        settings = config.settings._replace(uses_tls=config.tls is not None)
        local_reads = None
        if config.local_replica is not None:
            local_reads = LocalReads(config.local_replica, store)
            stack.push_async_callback(local_reads.close)
        gateway = S3Gateway(
            self._keys, settings, config.deadline_s, {each.name: each.position_file for each in notifiers}, local_reads
        )
        stack.callback(gateway.close)
        self.fast_path = gateway.fast_path
        return gateway

    async def verify_scraper(self, authorization: str) -> None:
        if self._scrapers is None:
            self._scrapers = CallerAuthenticator(self._keys.gateway_store.options, self._keys.gateway_store)
        await self._scrapers.verify(authorization)


async def _cancel_tasks(tasks: list[asyncio.Task[None]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
