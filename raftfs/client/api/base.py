"""The base class of the ``AsyncClient`` mixins, which owns the transport."""

import asyncio
from collections.abc import Mapping
from functools import cached_property, partial
from typing import ClassVar, Self

from pydantic import BaseModel

from raftfs.client.callbacks import wait_for_callbacks
from raftfs.client.http.channel import Channel, Profile
from raftfs.client.http.credentials import Credentials
from raftfs.client.http.request import Request
from raftfs.client.http.responses import read_response, read_response_as_model
from raftfs.client.http.session_keeper import SessionKeeper
from raftfs.client.http.transport import Transport
from raftfs.client.options import Configured
from raftfs.client.threads import CLIENT_THREADS
from raftfs.common.protocol.write_frames import FramedWrite
lazy from raftfs.client.http.read_holds import ReadHolds


class BaseClientMixin(Configured):
    _channel_profile: ClassVar[Profile] = Profile()

    @cached_property
    def _transport(self) -> Transport:
        return Transport(Channel(self.options, self._channel_profile), self._caller_credentials)

    @cached_property
    def _caller_credentials(self) -> Credentials | SessionKeeper:
        return SessionKeeper(self.options) if self.options.token is None else Credentials(self.options.token)

    async def close(self) -> None:
        """Close all connections. Calls on a closed client raise RuntimeError; closing it again has no effect."""
        await asyncio.shield(self._transport.aclose())
        if (pool := CLIENT_THREADS.current()) is not None:
            pool.stop_idle_threads()

    def _let_go(self) -> None:
        """Close all connections from a finalizer, which may run on any thread. Has no effect if the event loop that
        owns the connections has stopped."""
        self._transport.channel.run_from_finalizer(self._transport.aclose)

    async def __aenter__(self) -> Self:
        self._transport.open()
        return self

    async def __aexit__(self, *exc: object) -> None:
        await self.close()

    def _new_holds(self) -> ReadHolds:
        """Return the holds for a reader that sends several requests at one revision."""
        return ReadHolds(self._transport)

    async def _fetch_json[Model: BaseModel](self, request: Request, model: type[Model]) -> Model:
        await wait_for_callbacks()
        return await self._transport.send(request, partial(read_response_as_model, model))

    async def _send_delete(
        self,
        target: str,
        timeout: float | None,
        *,
        query: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
        write: FramedWrite | None = None,
    ) -> None:
        request = Request(
            "DELETE", target, query=query or {}, headers=headers or {}, mutation=True, timeout_s=timeout, write=write
        )
        await wait_for_callbacks()
        await self._transport.send(request, read_response)
