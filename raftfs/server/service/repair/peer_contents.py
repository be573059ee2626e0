"""The ``content.get`` request, with which a member fetches small contents that are corrupt on its own disk.

Members with the same history give a content the same id, and its existing bytes never change: appends extend it, and
compaction and pruning only remove it from the database. So the members need not be at the same log index, although a
peer at another index may lack the content. The request carries state hashes, so that a diverged peer sends nothing.
"""

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Mapping
from functools import partial
from typing import Annotated, Final, NamedTuple

import msgspec
from blake3 import blake3

from raftfs import limits
from raftfs.common.net.decoding import UNDECODABLE
from raftfs.errors import InvalidRequest, RaftfsError, Unavailable
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.workers import DatabaseReaderThread
from raftfs.server.state import Reader
from raftfs.server.state.reads.contents import read_inline_prefix
from raftfs.server.state.storage.packs import PACKED_LENGTH_MAX, CorruptContent
from raftfs.server.state.storage.schema import INTEGER_MAX

_log = logging.getLogger(__name__)

REPAIR_FETCH_S_MAX: Final = 10.0  # timeout for the response of another member

StateHashes = tuple[tuple[int, bytes], ...]


class _ContentRequest(msgspec.Struct, frozen=True, array_like=True):
    lengths: dict[
        Annotated[int, msgspec.Meta(ge=1, le=INTEGER_MAX)], Annotated[int, msgspec.Meta(ge=1, le=PACKED_LENGTH_MAX)]
    ]  # content → length of the requested prefix
    hashes: StateHashes


class _ContentResponse(msgspec.Struct, frozen=True, array_like=True):
    found: dict[int, tuple[bytes, bytes]]  # content → its bytes and their digest
    corrupt_contents: set[int]  # corrupt on the responding member too


_decode_request: Final = msgspec.msgpack.Decoder(_ContentRequest).decode
_decode_response: Final = msgspec.msgpack.Decoder(_ContentResponse).decode


class FetchedContents(NamedTuple):
    """The result of a fetch. ``found``: content id → (bytes, sender). ``lost``: contents corrupt on all peers."""

    found: dict[int, tuple[bytes, str]]
    lost: set[int]


class PeerContentExchange:
    """Sends and serves ``content.get``. Calls ``on_corruption`` if serving a request reveals local corruption."""

    def __init__(
        self,
        context: ServiceContext,
        thread: DatabaseReaderThread,
        hashes: Callable[[], StateHashes],
        on_corruption: Callable[[CorruptContent], None],
    ) -> None:
        self._me, self._consensus, self._transport = context.config.id, context.consensus, context.transport
        self._thread, self._state_hashes, self._on_corruption = thread, hashes, on_corruption
        self._transport.set_handler("content.get", self._on_get_contents)

    async def fetch(self, lengths: Mapping[int, int]) -> FetchedContents:
        """Fetch the first ``lengths[id]`` bytes of each content. Query all peers at once, since some may be slow."""
        request = msgspec.msgpack.encode(_ContentRequest(dict(lengths), self._state_hashes()))
        peers = sorted(self._consensus.configuration.ids - {self._me})
        requests = [asyncio.create_task(self._request_from_peer(peer, request)) for peer in peers]
        found, corrupt = dict[int, tuple[bytes, str]](), Counter[int]()
        try:
            for finished in asyncio.as_completed(requests):
                peer, response = await finished
                corrupt.update(response.corrupt_contents)
                for content, (data, digest) in response.found.items():
                    if len(data) == lengths.get(content) and digest == _content_digest(content, data):
                        found.setdefault(content, (data, peer))
                if len(found) == len(lengths):
                    break
        finally:
            for task in requests:
                task.cancel()
        return FetchedContents(
            found, {content for content in lengths.keys() - found.keys() if corrupt[content] == len(peers)}
        )

    async def _request_from_peer(self, peer: str, request: bytes) -> tuple[str, _ContentResponse]:
        try:
            raw = await self._transport.request(peer, "content.get", request, timeout_s=REPAIR_FETCH_S_MAX)
            return peer, _decode_response(raw)
        except (RaftfsError, *UNDECODABLE) as error:
            _log.debug("%s did not send the requested file contents: %s", peer, error)
            return peer, _ContentResponse({}, set())

    async def _on_get_contents(self, peer: str, payload: memoryview) -> bytes:
        try:
            request = _decode_request(payload)
        except UNDECODABLE as error:
            raise InvalidRequest(f"invalid request for file contents: {error}") from None
        if sum(request.lengths.values()) > limits.REPAIR_BATCH_BYTES + PACKED_LENGTH_MAX:
            raise InvalidRequest("cannot send file data for a repair: too many contents were requested at once")
        local_hashes = dict(self._state_hashes())
        # With another history, the same id may name other bytes, and their digest would not show that.
        if any(local_hashes.get(index, theirs) != theirs for index, theirs in request.hashes):
            raise Unavailable(f"the state databases of {self._me} and {peer} differ")
        # In a corrupt database, only packed contents can be trusted, because they have their own checksums.
        only_packed = self._consensus.rejoin_reason is not None
        found, corruptions = await self._thread.call(partial(_read_content_prefixes, request.lengths, only_packed))
        for corruption in corruptions:
            self._on_corruption(corruption)
        return msgspec.msgpack.encode(_ContentResponse(found, {corruption.content for corruption in corruptions}))


def _read_content_prefixes(
    lengths: Mapping[int, int], only_packed: bool, reader: Reader
) -> tuple[dict[int, tuple[bytes, bytes]], list[CorruptContent]]:
    found, corruptions = {}, []
    with reader.transaction():
        for content, length in lengths.items():
            try:
                if (data := reader.run_query(read_inline_prefix, content, length, only_packed=only_packed)) is not None:
                    found[content] = data, _content_digest(content, data)
            except CorruptContent as corruption:
                corruptions.append(corruption)
    return found, corruptions


def _content_digest(content: int, data: bytes) -> bytes:
    return blake3(content.to_bytes(8, "big") + data).digest()
