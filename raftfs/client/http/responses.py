"""Converts HTTP responses into models and errors. A server may send anything, so everything is validated."""

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import lru_cache
from typing import Final
from urllib.parse import unquote, urlsplit

from multidict import istr
from pydantic import BaseModel, ValidationError

from raftfs import errors, models
from raftfs.common import paths
from raftfs.common.outgoing.sessions import NodeResponse, read_body, response_url
from raftfs.common.paths import StorePath
from raftfs.common.protocol.headers import (
    AUTHOR,
    ENTRY_HEADERS,
    FILE_ID,
    NAMES_CHANGED_MS,
    OBJECT_LOCK_HEADERS,
    PUBLIC,
    VERSION_ID,
    VERSION_SPAN,
)
from raftfs.common.redaction import redact
from raftfs.common.revisions import StoreRevision
from raftfs.errors import AlreadyExists, BadAnswer, LeaseLost, PreconditionFailed, RaftfsError, RangeNotSatisfiable
from raftfs.limits import CLIENT_ANSWER_BYTES_MAX
from raftfs.models import Author, Entry, ObjectLock, Problem, wrong_fields
from raftfs.models.validation import error_reason

_ETAG = re.compile(r'"r([0-9]+)"')
_METADATA_PREFIX: Final = "raftfs-meta-"
_ENTRY_FIELDS: Final = tuple((field, istr(name)) for field, name in ENTRY_HEADERS.items())  # istr is faster
_LEGAL_HOLD: Final = istr(OBJECT_LOCK_HEADERS["legal_hold"])
_VERSION_ID: Final = istr(VERSION_ID)
_AUTHOR: Final = istr(AUTHOR)
_FILE_ID: Final = istr(FILE_ID)
_NAMES_CHANGED_MS: Final = istr(NAMES_CHANGED_MS)
_PUBLIC: Final = istr(PUBLIC)
_UNSATISFIED_RANGE: Final = re.compile(r"bytes \*/([0-9]{1,18})")

_ERRORS_BY_STATUS: Final[Mapping[int, type[RaftfsError]]] = {
    error.status: error
    for error in (
        errors.InvalidRequest,
        errors.Unauthorized,
        errors.Forbidden,
        errors.NotFound,
        errors.Conflict,
        errors.Pruned,
        errors.PreconditionFailed,
        errors.TooLarge,
        errors.RangeNotSatisfiable,
        errors.Unavailable,
        errors.DeadlineExceeded,
        errors.StorageFull,
    )
} | {
    408: errors.DeadlineExceeded,
    422: errors.InvalidRequest,
    429: errors.Overloaded,
    431: errors.TooLarge,
    502: errors.Unavailable,
}


async def read_response(response: NodeResponse) -> bytes:
    """Return the response body. Raises BadAnswer if it exceeds the size limit."""
    return await read_body(response, CLIENT_ANSWER_BYTES_MAX, BadAnswer)


async def read_response_as_model[Model: BaseModel](model: type[Model], response: NodeResponse) -> Model:
    return parse_model(model, await read_response(response), response_url(response))


def parse_model[Model: BaseModel](model: type[Model], body: bytes, url: str) -> Model:
    """Parse a response body as ``model``. Raises BadAnswer, which describes the first mismatch."""
    try:
        return model.model_validate_json(body)
    except ValidationError as error:
        body = redact(body)
        where = ".".join(map(str, error.errors()[0]["loc"])) or "body"
        reason = error_reason(error.errors()[0])
    # Outside the handler, because pydantic's error contains the body, which may contain a secret.
    raise BadAnswer(f"the response from {url} is not a valid {model.__name__} ({where}: {reason})")


def parse_error(status: int, headers: Mapping[str, str], body: bytes, url: str) -> RaftfsError:
    """Return the exception for an error response, chosen by its problem ``code`` or, failing that, by its status."""
    retry_after_ms = _parse_retry_after(headers.get("Raftfs-Retry-After-Ms"))
    retry_after_s = _parse_retry_after(headers.get("Retry-After")) if retry_after_ms is None else retry_after_ms / 1000
    try:
        problem = Problem.model_validate_json(body)
    except ValidationError:
        if status < 400:
            return BadAnswer(f"{url} returned the unexpected status {status}: is this the URL of a raftfs server?")
        if (error_class := errors.BY_CODE.get(headers.get("Raftfs-Error", ""))) is not None:
            # A HEAD response has no body, so its error code is in a header.
            path = unquote(urlsplit(url).path.partition("/v1/files")[2])
            suffix = f": {path}" if path and status < 500 else f" ({url} returned HTTP {status})"
            what = error_class.title + suffix
            return error_class(unquote(headers.get("Raftfs-Detail", "")) or what, retry_after_s=retry_after_s)
        if (protocol := _gateway_protocol(headers)) is not None:
            server = urlsplit(url)
            return errors.ConfigError(
                f"{server.scheme}://{server.netloc} is {protocol} gateway, not the raftfs API: use the URL of a node "
                "or frontend (port 7400 by default)",
                outcome="not_applied",
            )
        if status == 404:  # as from a proxy without a backend; NotFound would claim that the file does not exist
            return BadAnswer(
                f"{url} returned HTTP 404{_body_excerpt(headers, body)}; the response is not from raftfs, so check the "
                "URL and any proxy"
            )
        known = _ERRORS_BY_STATUS.get(status, RaftfsError)
        return known(f"{url} returned HTTP {status}{_body_excerpt(headers, body)}", retry_after_s=retry_after_s)
    known = errors.BY_CODE.get(problem.code) or _ERRORS_BY_STATUS.get(problem.status, RaftfsError)
    error = known(problem.detail or problem.title, outcome=problem.outcome, retry_after_s=retry_after_s)
    if isinstance(error, errors.NoSuchRoute):
        error.detail += ". The server may run an older release than this client: upgrade the nodes and frontends first"
    if isinstance(error, RangeNotSatisfiable) and (
        match := _UNSATISFIED_RANGE.fullmatch(headers.get("Content-Range", ""))
    ):
        error.size = int(match[1])
    return error


@contextmanager
def translate_if_absent_failure(if_absent: bool, path: StorePath | None = None) -> Iterator[None]:
    """With ``if_absent``, convert a PreconditionFailed in the block into AlreadyExists (a FileExistsError)."""
    try:
        yield
    except PreconditionFailed as error:
        if not if_absent or isinstance(error, LeaseLost):
            raise
        raise error_for_path(AlreadyExists(error.detail, outcome=error.outcome), path) from None


def error_for_path(error: RaftfsError, path: StorePath | None) -> RaftfsError:
    """Set the ``filename`` of an error that the client creates itself, and return the error."""
    if path is not None:
        errors.set_filenames(error, paths.normalize(path))
    return error


@contextmanager
def adding_hints_to_errors(**hints: str) -> Iterator[None]:
    """Attach a Python-specific hint to an error raised in the block, because server messages address all clients.
    ``hints`` is keyed by error code; the key ``no_directory`` applies to a missing parent directory."""
    try:
        yield
    except RaftfsError as error:
        key = "no_directory" if errors.is_directory_missing(error) else error.code
        error.way_out = hints.get(key) or error.way_out
        raise


@contextmanager
def explaining_ambiguity(path: str, query: Mapping[str, str]) -> Iterator[None]:
    """Wrap a HEAD request for a file, whose response has no body that could say why a revision was rejected."""
    try:
        yield
    except errors.Conflict as error:
        if "unambiguous" in query:
            revision = query["revision"]
            error.detail = (
                f"revision {revision} is ambiguous: it is the revision of the file that was moved to {path} later. "
                f"Use at={revision} (--at revision:{revision}) for the one that was there before, or a revision from "
                "the path's history"
            )
        raise


def _gateway_protocol(headers: Mapping[str, str]) -> str | None:
    """Return the protocol, with its article, if an error response is from a server for S3 or WebDAV."""
    if "x-amz-request-id" in headers:
        return "an S3"
    return "a WebDAV" if "DAV" in headers else None


def _body_excerpt(headers: Mapping[str, str], body: bytes) -> str:
    """Return the start of a plain-text body, which helps to identify a server other than raftfs."""
    if not body or not headers.get("Content-Type", "text/plain").startswith("text/plain"):
        return ""
    text = " ".join(body[:200].decode("utf-8", "replace").split())
    return f": {text}" if text else ""


def _parse_retry_after(value: str | None) -> float | None:
    """Return the number in a Retry-After header. A date is ignored, because the clocks may differ."""
    if value is None:
        return None
    try:
        seconds = float(value)
    except ValueError:
        return None
    return seconds if 0 <= seconds < 86_400 else None


def parse_int_header(headers: Mapping[str, str], name: str, url: str) -> int:
    """Return a header as a non-negative integer. Raises BadAnswer if it is missing or malformed."""
    value = headers.get(name, "")
    if not value.isascii() or not value.isdecimal():
        raise BadAnswer(f"the response from {url} has no valid {name} ({value!r})")
    return int(value)


def parse_store_revision(headers: Mapping[str, str], url: str) -> StoreRevision:
    """Return the revision of the store at which a request was served. Raises BadAnswer."""
    return StoreRevision(parse_int_header(headers, "Raftfs-Revision", url))


def parse_etag(headers: Mapping[str, str], url: str) -> str:
    """Return the strong ``ETag`` of a response. Raises BadAnswer if there is none."""
    value = headers.get("ETag", "")
    if len(value) < 3 or not (value.startswith('"') and value.endswith('"')):
        raise BadAnswer(f"the response from {url} has no strong ETag header ({value!r})")
    return value


def parse_entry(path: str, headers: Mapping[str, str], url: str, size: int | None = None) -> Entry:
    """Build an ``Entry`` from response headers, or raise BadAnswer. ``size``: the file size, for a range response."""
    kind = headers.get("Raftfs-Type")
    try:
        revision = _ETAG.fullmatch(parse_etag(headers, url))
        if revision is None:
            raise ValueError("ETag")
        return Entry(
            path=path,
            name="" if path == paths.ROOT else paths.split(path)[1],
            type="directory" if kind == "directory" else "file",
            size=0 if kind == "directory" else int(headers["Content-Length"]) if size is None else size,
            revision=int(revision[1]),
            content_type=None if kind == "directory" else headers.get("Content-Type"),
            metadata=_parse_metadata(headers),
            object_lock=_parse_object_lock(headers) if _LEGAL_HOLD in headers else None,
            file_id=headers.get(_FILE_ID),
            names_changed_ms=headers.get(_NAMES_CHANGED_MS, 0) if kind == "directory" else 0,
            public=_PUBLIC in headers,
            version_id=headers.get(_VERSION_ID),
            author=Author.model_validate_json(unquote(headers[_AUTHOR])) if _AUTHOR in headers else None,
            **{field: value for field, name in _ENTRY_FIELDS if (value := headers.get(name)) is not None},
        )
    except (KeyError, ValueError) as error:
        problem = wrong_fields(error, Entry) if isinstance(error, ValidationError) else error
        raise BadAnswer(f"the response from {url} lacks the headers of a raftfs file ({problem})") from None


def parse_version(entry: Entry, headers: Mapping[str, str], url: str) -> models.Version:
    """Complete the entry in the response to a read by version ID. Raises BadAnswer."""
    try:
        return models.Version.model_validate({**dict(entry), **json.loads(headers[VERSION_SPAN])})
    except KeyError, TypeError, ValueError:
        raise BadAnswer(f"the response from {url} has no valid {VERSION_SPAN}") from None


def _parse_object_lock(headers: Mapping[str, str]) -> ObjectLock:
    return ObjectLock.model_validate({field: headers.get(name) for field, name in OBJECT_LOCK_HEADERS.items()})


def _parse_metadata(headers: Mapping[str, str]) -> dict[str, str]:
    return {key: unquote(value) for name, value in headers.items() if (key := _metadata_key(name)) is not None}


@lru_cache(1024)
def _metadata_key(header: str) -> str | None:
    start = len(_METADATA_PREFIX)
    return unquote(header[start:].lower()) if header[:start].lower() == _METADATA_PREFIX else None
