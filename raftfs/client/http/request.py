"""The description of a request, which ``transport`` sends."""

import json
import math
import re
from collections.abc import Callable, Mapping
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.parse import unquote, urlencode

from pydantic import BaseModel
from yarl import URL

from raftfs.client.http.body import Body, BytesBody
from raftfs.client.http.resume import ResumableUpload
from raftfs.common.protocol.routes import ROUTES, Delivery, Route, route_of
from raftfs.common.protocol.write_frames import FramedWrite
from raftfs.common.redaction import redact
from raftfs.limits import INLINE_BYTES_MAX
lazy from raftfs.client.http.pending_request import PendingRequest

IS_EXACT_COPY: Final = ContextVar("is_exact_copy", default=False)
"""Set while settings are copied from another cluster or a backup; see ``headers.EXACT_COPY``."""

_SUCCESS_BY_METHOD: Final = {"GET": frozenset({200}), "HEAD": frozenset({200}), "DELETE": frozenset({204})}
_WRITE_SUCCESS: Final = frozenset({200, 201})
_TARGET_WITH_PATH: Final = re.compile(r"/v1/(?:files|dirs|history|history-policies|lifecycle|object-lock|quotas)(/.*)")


@dataclass(slots=True)  # never modified, but a frozen one takes several times as long to create
class Request:
    """A client request. ``target`` is the encoded path, relative to the endpoint.

    - ``ok_statuses``: the expected statuses; empty means the defaults for the method. With 0, a download that no frame
      holds is not repeated over HTTP.
    - ``is_transfer``: unless ``timeout_s`` is set, the request may run for as long as it makes progress.
    - ``is_held``: the server delays its response, so the caller has one of ``Transport.held_request_permits``.
    - ``is_probe``: a readiness probe, which must not wait for the connections of other requests.
    - ``upload``: the store retains the bytes that arrive, so that a retry sends only the rest.
    - ``pending``: the first attempt, if it has already been sent.
    - ``on_retry``: called with the reason before each retry.
    - ``overload_deadline_s``: the event loop time from which Overloaded is no longer retried.
    - ``payload``: the model that ``body`` encodes, if any.
    - ``write``: the same path, content type and metadata in structured form, for a multiplexed connection.
    """

    method: str
    target: str
    ok_statuses: frozenset[int] = frozenset()
    query: Mapping[str, str] = field(default_factory=dict)
    headers: Mapping[str, str] = field(default_factory=dict)
    body: Body | None = None
    mutation: bool = False
    is_transfer: bool = False
    timeout_s: float | None = None
    upload: ResumableUpload | None = None
    pending: PendingRequest | None = None
    on_retry: Callable[[str], None] | None = None
    payload: BaseModel | None = field(default=None, repr=False)  # it may contain a secret
    is_held: bool = False
    write: FramedWrite | None = None
    is_probe: bool = False
    overload_deadline_s: float = math.inf
    route: Route = field(init=False, repr=False, compare=False)
    delivery: Delivery = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        self.route = route_of(self.target)
        self.delivery = self.route.delivery_of(self.method)

    @property
    def filenames(self) -> tuple[str | None, str | None]:
        """The path in the store that the request concerns, if any, and the target of a rename or copy."""
        if match := _TARGET_WITH_PATH.fullmatch(self.target):
            return unquote(match[1]), None
        if source := getattr(self.payload, "source", None):
            return source, getattr(self.payload, "target", None)
        return getattr(self.payload, "path", None) or self.query.get("path"), None

    def expects_status(self, status: int) -> bool:
        return status in (self.ok_statuses or _SUCCESS_BY_METHOD.get(self.method, _WRITE_SUCCESS))

    @property
    def is_small(self) -> bool:
        """True if the request concerns one small file or entry, which a server handles immediately."""
        return not self.is_transfer and self.delivery is Delivery.QUICK

    @property
    def is_renewal(self) -> bool:
        """True if the request keeps a lease, an upload or a read hold from expiring."""
        if self.method == "HEAD":
            return "hold" in self.query or ("peek" in self.query and self.route is ROUTES["upload"])
        return self.method == "PATCH" and self.route is ROUTES["lease"]

    @property
    def may_write_chunks(self) -> bool:
        """True for a write whose data may have to be replicated to the members as chunks."""
        size = 0 if self.body is None else self.body.size
        is_long = size is None or size > INLINE_BYTES_MAX
        return self.mutation and (is_long or self.route is ROUTES["compose"] or "source" in self.query)

    def path_with_query(self, *, direct: bool = False) -> str:
        """Return the URL path and query string. With ``direct``, the query forbids forwarding a write to the leader."""
        query = dict(self.query)
        if self.upload is not None:
            query |= self.upload.query
        if direct and self.mutation:
            query["forward"] = "never"
        return f"{self.target}?{urlencode(query)}" if query else self.target

    def url(self, endpoint: str, *, direct: bool = False) -> URL:
        return URL(endpoint + self.path_with_query(direct=direct), encoded=True)


def json_request(
    method: str,
    target: str,
    payload: BaseModel | Mapping[str, Any],
    timeout: float | None,
    *,
    query: Mapping[str, str] | None = None,
    headers: Mapping[str, str] | None = None,
) -> Request:
    """Build a write request with a JSON body. A mapping is sent as a merge patch (RFC 7396)."""
    model = None
    if isinstance(payload, BaseModel):
        model = payload
        kind = "json"
        data = redact(payload.model_dump_json(by_alias=True, exclude_none=True).encode())
    else:
        kind = "merge-patch+json"
        data = json.dumps(dict(payload)).encode()
    sent = {"Content-Type": f"application/{kind}", **(headers or {})}
    body = BytesBody(data)
    return Request(
        method, target, query=query or {}, headers=sent, body=body, mutation=True, timeout_s=timeout, payload=model
    )
