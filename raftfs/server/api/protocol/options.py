"""Parses query parameters and headers into read and write options. Invalid values raise InvalidRequest."""

from msgspec.structs import replace

from raftfs.common.http import Request, header_names
from raftfs.common.http.request import QueryParameters, decode_path, is_digits
from raftfs.common.paths import normalize
from raftfs.common.protocol.routes import RequiredAccess
from raftfs.common.protocol.upload_names import UPLOAD_NAME
from raftfs.errors import InvalidPath, InvalidRequest
from raftfs.limits import UPLOAD_NAME_BYTES_MAX
from raftfs.server.api.protocol.entry_fields import parse_idempotency_key
from raftfs.server.service.options import ReadOptions, WriteOptions
from raftfs.server.state import Claim


def parse_read_options(request: Request) -> ReadOptions:
    query = request.query
    consistency = query.get("consistency")
    if "max_staleness" not in query:
        return ReadOptions(consistency, revision=query.get("revision"), timeout_s=request.remaining_s())
    if consistency == "stale":  # a linearizable read meets any bound, but this one would not
        consistency = "bounded"
    return ReadOptions(consistency, query.get("max_staleness"), query.get("revision"), request.remaining_s())


def parse_lookup_options(request: Request) -> ReadOptions:
    """Like ``parse_read_options``, for a route that also has the parameter ``unambiguous``."""
    read = parse_read_options(request)
    if "unambiguous" in request.query:
        return replace(read, unambiguous=request.query.get("unambiguous"))
    if read.revision is not None and request.may_name_own_revision:
        return replace(read, unambiguous=True)
    return read


def parse_upload_options(query: QueryParameters) -> tuple[str | None, int]:
    """Return the name of the upload that the body belongs to, if any, and the offset at which the body starts."""
    name, offset = query.get("upload"), query.get("offset") or 0
    if name is None and offset:
        raise InvalidRequest("query parameter 'offset' requires upload=NAME")
    if name is not None and UPLOAD_NAME.fullmatch(name) is None:
        raise InvalidRequest(
            f"query parameter upload={name!r} must consist of 22 to {UPLOAD_NAME_BYTES_MAX} letters, digits, - and _; "
            "generate it from at least 16 random bytes, because any client that knows the name can write to the "
            "upload"
        )
    return name, offset


def parse_write_options(request: Request) -> WriteOptions:
    """Return the options of a write request, with the timeout that remains at this moment."""
    # With a complete body, the remaining time bounds the whole write; otherwise the full timeout bounds each step.
    timeout_s = max(0.01, request.remaining_s()) if request.body.is_complete else request.timeout_s
    return WriteOptions(
        parse_idempotency_key(request.headers) or request.spare_key,
        timeout_s,
        request.query.get("ack") or "quorum",
        origin=request.peer.address,
    )


def parse_lease_claim(request: Request) -> Claim | None:
    """Return the lease that fences a write, from ``Raftfs-Lease: NAME=TOKEN``, or None without that header."""
    text = request.headers.get(header_names.LEASE)
    if text is None:
        return None
    name, _, token = text.strip().rpartition("=")
    if not (name and is_digits(token, 18)):
        raise InvalidRequest(
            f"{header_names.LEASE}: {text!r} does not have the form NAME=TOKEN (a lease's name and fencing token)"
        )
    if request.required_access is RequiredAccess.ADMIN:
        raise InvalidRequest(
            f"{header_names.LEASE} is not supported on this route: cluster administration cannot be fenced by a lease"
        )
    try:
        return Claim(normalize(decode_path(name)), int(token))
    except InvalidPath as error:
        raise InvalidRequest(f"{header_names.LEASE}: {error.detail}") from None
