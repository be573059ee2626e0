"""The fast path of a node (see ``raftfs.common.http.fast_path``), which serves small requests without one task each.

The leader proposes a DELETE or a small PUT immediately, whether it arrives as HTTP or as a ``FramedWrite``. Only a PUT
that needs a chunk gets a task, which calls the upload service. GET and HEAD are served by ``fast_path_reads``.
"""

import asyncio
from collections.abc import Callable
from functools import lru_cache, partial
from typing import Protocol

from msgspec.structs import replace

from raftfs import limits
from raftfs.common.http.fast_path import Continuation, FastPathCall, return_or_raise
from raftfs.common.http.http11 import encode_response
from raftfs.common.http.interned_headers import InternedHeaders
from raftfs.common.http.response import Response
from raftfs.common.protocol.attribute_checks import check_content_type, check_metadata
from raftfs.errors import Overloaded, RaftfsError, TooManyRequests
from raftfs.server.api.access.s3_keys import find_key_caller
from raftfs.server.api.fast_path_reads import FastPathReads
from raftfs.server.api.files.writing import (
    delete_key_command,
    file_deleted_headers,
    key_deleted_headers,
    not_found_as_412,
    put_file_command,
    put_response,
    revision_headers,
    with_acl,
)
from raftfs.server.api.protocol.conditions import parse_write_if_match
from raftfs.server.api.protocol.entry_fields import parse_idempotency_key
from raftfs.server.api.write_response import encode_entry_response, entry_response_fields
from raftfs.server.service.caller import Caller
from raftfs.server.service.files.uploading.body import UploadBody
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.proposals import raise_if_rejected
from raftfs.server.state.commands import DeleteKeys, Remove
lazy from raftfs.common.http import Request
lazy from raftfs.common.http.proxies import Headers
lazy from raftfs.server.api.access.authentication import Authenticator
lazy from raftfs.server.api.protocol.json_writes import PreparedWrite
lazy from raftfs.server.service.service import Service
lazy from raftfs.server.state.commands import CommitFile, Result


@lru_cache(256)
def _parse_put_headers(headers: InternedHeaders, parents: bool) -> tuple[CommitFile, str | None]:
    """Return the command (without path and data) and the idempotency key that the headers of a PUT specify."""
    return put_file_command(headers, parents), parse_idempotency_key(headers)


@lru_cache(256)
def _parse_delete_headers(headers: InternedHeaders) -> tuple[str | None, bool, int | None]:
    """Return the idempotency key, whether the file must exist, and its required revision."""
    return parse_idempotency_key(headers), *parse_write_if_match(headers)


def _put_command(request: Request, headers: InternedHeaders) -> tuple[CommitFile, str | None]:
    """Return a PUT's command without data, and its idempotency key. Raises the errors of ``put_file_command``."""
    write = request.framed_write
    if write is None:
        template, key = _parse_put_headers(headers, request.query_contains("parents=true"))
        return replace(template, path=request.path), key
    template, key = _parse_put_headers(headers, write.parents is True)
    check_metadata(write.metadata)
    content_type = check_content_type(write.content_type)
    command = replace(
        template, path=request.path, content_type=content_type, metadata=write.metadata, as_key=write.as_key
    )
    if write.acl:
        command = with_acl(command, write.acl)
    return command, key


def _send_deletion(headers_for: Callable[[Result], dict[str, str]], call: FastPathCall, result: Result) -> None:
    headers = headers_for(result)
    if call.request.framed_write is None:
        response = Response(status=204, headers=headers)
        call.respond(response, encode_response(response))
    else:
        call.respond_to_framed_write(204, headers, b"")


def _write_options(request: Request, key: str | None) -> WriteOptions:
    return WriteOptions(key or request.spare_key, request.timeout_s)


def _finish_call(
    call: FastPathCall, send: Callable[[FastPathCall, Result], None], proposal: asyncio.Future[Result]
) -> None:
    """Send the response to a write that has been applied."""
    try:
        send(call, raise_if_rejected(proposal.result()))
    except Exception, asyncio.CancelledError:  # the slow path sees the same error and handles it
        call.fall_back_to_slow_path()


async def _await_deletion(
    headers_for: Callable[[Result], dict[str, str]], proposal: asyncio.Future[Result], must_exist: bool
) -> Response:
    with not_found_as_412(must_exist):
        result = raise_if_rejected(await proposal)
    return Response(status=204, headers=headers_for(result))


class SlowPathApp(Protocol):
    """The methods of ``NodeApp`` that the fast path calls to check a request or hand it to the slow path."""

    authenticator: Authenticator | None
    has_audit_log: bool

    def allows_anonymous(self, headers: Headers) -> bool: ...

    async def resume_on_slow_path(
        self, request: Request, caller: Caller, pending: PreparedWrite | None = None
    ) -> Response: ...


class NodeFastPath:
    """Serves reads on any node and writes on the leader, if this node already knows the caller's token."""

    def __init__(self, app: SlowPathApp, service: Service) -> None:
        self._app, self._service = app, service
        self._allows_anonymous = lru_cache(256)(app.allows_anonymous)
        self._reads = FastPathReads(service)
        self._uploads: set[asyncio.Task[Result]] = set()  # the event loop references tasks only weakly

    def __repr__(self) -> str:
        return f"<NodeFastPath, {self._reads!r}>"

    def take(self, call: FastPathCall) -> Continuation | None:
        request, auth = call.request, self._app.authenticator
        if not self._service.cluster.format_gate.is_open:
            return None
        if request.write and not self._service.cluster.is_leader:
            return None
        if auth is not None:
            if (caller := auth.authorize_from_local_state(request)) is None:
                return None
        elif self._allows_anonymous(request.headers):
            caller = find_key_caller(self._service.access, request)  # an error declines the request
        else:
            return None
        resume: Continuation = partial(self._app.resume_on_slow_path, request, caller)
        try:
            if auth is not None:
                auth.rate_limit_and_record_caller(request, caller)
            with self._service.access.acting_as(caller):
                pending = self._propose_put_or_delete(call) if request.write else None
        except RaftfsError as error:
            if isinstance(error, TooManyRequests | Overloaded):  # the slow path must not count or check it again
                resume = partial(return_or_raise, error)
            asyncio.get_running_loop().call_soon(call.fall_back_to_slow_path)  # nothing was proposed
            return resume
        # The write may be in the log already, so the slow path must await it instead of proposing it again.
        if pending is not None:
            return partial(self._app.resume_on_slow_path, request, caller, pending)
        self._reads.add(call, caller)
        return resume

    def _propose_put_or_delete(self, call: FastPathCall) -> PreparedWrite:
        """Propose the write to Raft. Return a function that awaits its response, in case the slow path takes over."""
        request = call.request
        assert isinstance(request.headers, InternedHeaders), "fast-path requests have interned headers"
        if request.method == "DELETE":
            key, must_exist, if_match = _parse_delete_headers(request.headers)
            remove: DeleteKeys | Remove
            if request.framed_write is not None and request.framed_write.as_key:
                remove = delete_key_command(request.path, must_exist)
                headers_for = partial(key_deleted_headers, self._service, request.path)
            else:
                remove = Remove(request.path, "file", False, if_match)
                headers_for = partial(file_deleted_headers, self._service, request.path)
            proposal = self._service.proposer.propose_idempotent_nowait(remove, _write_options(request, key))
            proposal.add_done_callback(partial(_finish_call, call, partial(_send_deletion, headers_for)))
            return partial(_await_deletion, headers_for, proposal, must_exist)
        data = request.body.bytes_or_stream()
        assert isinstance(data, bytes), "fast-path requests have complete bodies"
        command, key = _put_command(request, request.headers)
        proposal = self._start_put(command, data, _write_options(request, key))
        proposal.add_done_callback(partial(_finish_call, call, self._send_entry))
        return partial(put_response, self._service.bucket_cache, command, proposal)

    def _start_put(self, command: CommitFile, data: bytes, write: WriteOptions) -> asyncio.Future[Result]:
        if len(data) <= limits.INLINE_FILE_BYTES_MAX:
            command = replace(command, size=len(data), data=data)
            return self._service.proposer.propose_idempotent_nowait(command, write)
        put = self._service.uploads.put(command, UploadBody(data, len(data)), write)
        upload = asyncio.create_task(put)  # inherits the current caller
        self._uploads.add(upload)
        upload.add_done_callback(self._uploads.discard)
        return upload

    def _send_entry(self, call: FastPathCall, result: Result) -> None:
        if call.request.framed_write is not None:
            call.respond_to_framed_write(*entry_response_fields(self._service.bucket_cache, result))
            return
        status, data = encode_entry_response(self._service.bucket_cache, result)
        if self._app.has_audit_log:  # the audit log needs only the status and revision
            call.respond(Response(status=status, headers=revision_headers(result)), data)
        else:
            call.relay_raw_response(status, data)
