"""The audit log: one line for each write, each export of secrets and each rejected request.

The server that decides writes the line: a node, or else the frontend or gateway that rejects a request itself.

It uses the logger ``raftfs.audit``, independently of other loggers' levels. Client-supplied text is quoted, so that no
path or name can break a line or control a terminal. Tokens and idempotency keys are never logged.
"""

import json
import logging
from collections.abc import Mapping
from typing import Final

from raftfs import limits
from raftfs.common.http import header_names
from raftfs.common.http.request import AuditedItem, Request
from raftfs.common.http.response import Response
from raftfs.errors import Forbidden, Unauthorized

log = logging.getLogger("raftfs.audit")

_REJECTED_STATUSES: Final = (401, 403, 429)
_to_json: Final = json.JSONEncoder(separators=(",", ":")).encode


class UnauthorizedByGateway(Unauthorized):
    """A gateway has rejected a caller itself, so no node has logged the request."""


def log_request(request: Request, response: Response) -> None:
    """Log a write, a rejected request or the use of a share link. Only the node that handled the request logs it, not
    the servers that forwarded it."""
    is_share_link = request.route == "link"
    if request.relayed or request.is_probe or not log.isEnabledFor(logging.INFO):
        return
    is_sensitive = request.write or request.reveals_secrets or (is_share_link and request.subject)
    if not (is_sensitive or response.status in _REJECTED_STATUSES):
        return
    if request.audited_items:
        for item in request.audited_items:
            _write_record(request, _item_fields(item))
        return
    headers, client, paths = response.headers, request.client, list(request.client.touched)
    if not paths and not request.subject and not is_share_link:  # a share link's path contains its secret
        paths = [request.path]
    details = {
        "paths": paths or None,
        **_permission_fields(request),
        "status": response.status,
        "error": headers.get(header_names.ERROR),
        "provider": client.provider or None,
        "reason": client.rejection or None,
        "outcome": headers.get(header_names.OUTCOME),
        "revision": headers.get(header_names.REVISION),
    }
    _write_record(request, details)


def log_gateway_denial(
    request: Request, path: str, status: int, *, is_authenticated: bool, operation: str = "", reason: str = ""
) -> None:
    """Log a request that a gateway has denied and no node has logged. ``reason`` is an error code, never a message,
    which may quote a signature."""
    details = {
        "operation": operation or None,
        "paths": [path[: limits.PATH_BYTES_MAX]],
        "status": status,
        "error": Forbidden.code if is_authenticated else Unauthorized.code,
        "reason": reason or None,
    }
    _write_record(request, details)


def _item_fields(item: AuditedItem) -> dict[str, object]:
    error = item.error
    if error is None:
        return {"paths": [item.path], "status": 200, "revision": str(item.revision)}
    return {"paths": [item.path], "status": error.status, "error": error.code, "outcome": error.outcome}


def _permission_fields(request: Request) -> dict[str, list[str]]:
    fields = {}
    for name, values in (request.permission_changes or {}).items():
        fields[name] = [value[: limits.PATH_BYTES_MAX] for value in values[: limits.AUDIT_PATHS_MAX]]
    return fields


def _write_record(request: Request, details: Mapping[str, object]) -> None:
    if not log.isEnabledFor(logging.INFO):
        return
    client = request.client
    fields = {
        "caller": client.name or None,
        "token": client.token or None,
        "address": client.address,
        "hops": request.headers.get(header_names.FORWARDED),
        "method": request.method,
        "route": request.route,
        "subject": request.subject or None,
        **details,
    }
    known = {name: value for name, value in fields.items() if value is not None}
    line = " ".join([f"{name}={_to_json(value)}" for name, value in known.items()])
    # Equivalent to ``log.info``, but skips the search for the calling source line.
    log.handle(log.makeRecord(log.name, logging.INFO, "", 0, line, (), None, extra={"audit": known}))
