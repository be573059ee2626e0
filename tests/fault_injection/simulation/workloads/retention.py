"""A simulated client that proposes every kind of command against locked versions and snapshots."""

import asyncio
from contextlib import suppress
from functools import partial
from typing import Final

from msgspec.structs import replace

from raftfs.errors import RaftfsError
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.service import Service
from raftfs.server.state import commands as c
from tests.fault_injection.simulation.workloads.client import SimClient
from tests.fault_injection.simulation.workloads.command_generators import CommandSource

_LIFETIME_UNIT_MS: Final = 500  # a run lasts only seconds


class RetentionClient(SimClient):
    async def run(self) -> None:
        replica = self._oracle.retention
        assert replica is not None
        reader = replica.checker.reader
        source = CommandSource(replica.checker, self._rng, _LIFETIME_UNIT_MS, lambda: max(0, reader.clock_ms() - 100))
        while not self.stopped:
            await asyncio.sleep(self._rng.random() * 0.01)
            for command in source.next_script():
                work = partial(self._propose, source, command, source.token())
                with suppress(RaftfsError):
                    await self._call_with_retry(work, mutation=True, timeout_s=None)
                    self._trace("told", self.name, type(command).__name__)
            if self._rng.random() < 0.05:
                replica.check_current_nodes()

    async def _propose(self, source: CommandSource, command: c.Command, token: int, service: Service) -> None:
        timeout_s = self._random_timeout_s()
        if not isinstance(command, c.UploadChunk | c.CommitChunk | c.CompactAppends):
            # The service's authorization is skipped, because the state machine alone must protect the data.
            envelope = c.decode_envelope(service.proposer._prepare_envelope(command, None, b"")[0])
            await service.context.consensus.propose(c.encode(replace(envelope, token=token)), timeout_s=timeout_s)
            return
        service.proposer.require_leader()
        sender, digest = service.chunk_sender, command.chunk.digest
        send = partial(sender.send, {digest: source.chunks[digest]}, WriteOptions(timeout_s=timeout_s))
        with sender.pin_chunks(digest):
            held_by = service.replicas.pusher.members_with_replica(
                await sender.resend_if_old(await send(), send), digest
            )
            await service.proposer.propose(replace(command, held_by=held_by), timeout_s=sender._grace_s / 2)
