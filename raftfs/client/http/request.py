"""The parts of a request, as data. ``transport`` sends it."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlencode

from pydantic import BaseModel
from yarl import URL

from raftfs.client.http.body import Body, BytesBody
from raftfs.client.http.resume import Upload
from raftfs.limits import INLINE_BYTES_MAX

if TYPE_CHECKING:
    from raftfs.client.http.pending_read import BegunRead

_USUAL: Final = {"GET": frozenset({200}), "HEAD": frozenset({200}), "DELETE": frozenset({204})}
_WRITTEN: Final = frozenset({200, 201})


@dataclass(frozen=True, slots=True)
class Request:
    """A request of the client. ``target``: the encoded path below the endpoint. ``expect``: the expected status of the
    answer; empty: the usual ones for the method. ``transfer``: without a timeout, it may take as long as bytes move.
    ``upload``: the store keeps the bytes that arrive, and the next attempt sends the rest. ``begun``: the first
    attempt, if it was made already. ``on_retry``: called with the reason before the request is sent again."""

    method: str
    target: str
    expect: frozenset[int] = frozenset()
    query: Mapping[str, str] = field(default_factory=dict)
    headers: Mapping[str, str] = field(default_factory=dict)
    body: Body | None = None
    mutation: bool = False
    transfer: bool = False
    timeout_s: float | None = None
    upload: Upload | None = None
    begun: BegunRead | None = None
    on_retry: Callable[[str], None] | None = None

    def is_answered_by(self, status: int) -> bool:
        return status in (self.expect or _USUAL.get(self.method, _WRITTEN))

    @property
    def is_small(self) -> bool:
        """Return True if it concerns one small file or entry, which a server handles at once."""
        return not self.transfer and not self.target.startswith("/v1/transactions")

    @property
    def may_write_chunks(self) -> bool:
        """Return True if it is a write whose bytes may have to be sent to the members as chunks."""
        size = 0 if self.body is None else self.body.size
        is_long = size is None or size > INLINE_BYTES_MAX
        return self.mutation and (is_long or self.target.startswith("/v1/compose"))

    def full_target(self, *, direct: bool = False) -> str:
        """Return the target with its query. ``direct``: a member that does not lead must not forward the request."""
        query = dict(self.query)
        if self.upload is not None:
            query |= self.upload.query
        if direct and self.mutation:
            query["forward"] = "never"
        return f"{self.target}?{urlencode(query)}" if query else self.target

    def url(self, endpoint: str, *, direct: bool = False) -> URL:
        return URL(endpoint + self.full_target(direct=direct), encoded=True)


def change(
    method: str, target: str, asked: BaseModel | Mapping[str, Any], timeout: float | None, *,
    query: Mapping[str, str] | None = None, headers: Mapping[str, str] | None = None,
) -> Request:  # fmt: skip
    """Return the request for a change that is sent as JSON. A mapping has only the fields that change (RFC 7396)."""
    if isinstance(asked, BaseModel):
        kind, text = "json", asked.model_dump_json(by_alias=True, exclude_none=True)
    else:
        kind, text = "merge-patch+json", json.dumps(dict(asked))
    sent = {"Content-Type": f"application/{kind}", **(headers or {})}
    body = BytesBody(text.encode())
    return Request(method, target, query=query or {}, headers=sent, body=body, mutation=True, timeout_s=timeout)
