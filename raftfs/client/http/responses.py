"""Converts HTTP responses into models and errors. A server may send anything, so everything is validated."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import lru_cache
from typing import Final, TypeVar
from urllib.parse import unquote, urlsplit

from multidict import istr
from pydantic import BaseModel, ValidationError

from raftfs import errors, paths
from raftfs.errors import AlreadyExists, BadAnswer, LeaseLost, PreconditionFailed, RaftfsError, RangeNotSatisfiable
from raftfs.limits import CLIENT_ANSWER_BYTES_MAX
from raftfs.models import Entry, Problem, wrong_fields
from raftfs.models.validation import reason
from raftfs.net.headers import ENTRY_HEADERS
from raftfs.outgoing.sessions import Answer, read_body

Model = TypeVar("Model", bound=BaseModel)

_ETAG = re.compile(r'"r([0-9]+)"')
_META: Final = "raftfs-meta-"
_FIELDS: Final = tuple((field, istr(name)) for field, name in ENTRY_HEADERS.items())  # istr is faster
_SIZE: Final = re.compile(r"bytes \*/([0-9]{1,18})")

_BY_STATUS: Final[Mapping[int, type[RaftfsError]]] = {
    error.status: error
    for error in (
        errors.InvalidRequest, errors.Unauthorized, errors.Forbidden, errors.NotFound, errors.Conflict, errors.Pruned,
        errors.PreconditionFailed, errors.TooLarge, errors.RangeNotSatisfiable, errors.Unavailable,
        errors.DeadlineExceeded, errors.StorageFull,
    )
} | {
    408: errors.DeadlineExceeded, 422: errors.InvalidRequest, 429: errors.Overloaded, 431: errors.TooLarge,
    502: errors.Unavailable,
}  # fmt: skip


async def read_answer(response: Answer) -> bytes:
    """Return the response body. Raises BadAnswer if it exceeds the size limit."""
    return await read_body(response, CLIENT_ANSWER_BYTES_MAX, BadAnswer)


async def read_model(model: type[Model], response: Answer) -> Model:
    return parse(model, await read_answer(response), str(response.url))


def parse(model: type[Model], body: bytes, url: str) -> Model:
    """Parse a response body as ``model``. Raises BadAnswer, which describes the first mismatch."""
    try:
        return model.model_validate_json(body)
    except ValidationError as error:
        first = error.errors()[0]
        where = ".".join(map(str, first["loc"])) or "body"
        raise BadAnswer(f"the response from {url} is not a valid {model.__name__} ({where}: {reason(first)})") from None


def error_of(status: int, headers: Mapping[str, str], body: bytes, url: str) -> RaftfsError:
    """Return the exception for an error response, chosen by its problem ``code`` or, failing that, by its status."""
    finer_ms = _retry_after_s(headers.get("Raftfs-Retry-After-Ms"))
    retry_after_s = _retry_after_s(headers.get("Retry-After")) if finer_ms is None else finer_ms / 1000
    try:
        problem = Problem.model_validate_json(body)
    except ValidationError:
        if status < 400:
            return BadAnswer(f"{url} returned the unexpected status {status}: is this the URL of a raftfs server?")
        if (ours := errors.BY_CODE.get(headers.get("Raftfs-Error", ""))) is not None:
            # A HEAD response has no body, so its error code is in a header.
            path = unquote(urlsplit(url).path.partition("/v1/files")[2])
            what = f"{ours.title}: {path}" if path and status < 500 else f"{ours.title} ({url} returned HTTP {status})"
            return ours(unquote(headers.get("Raftfs-Detail", "")) or what, retry_after_s=retry_after_s)
        known = _BY_STATUS.get(status, RaftfsError)
        return known(f"{url} returned HTTP {status}{_hint(headers, body)}", retry_after_s=retry_after_s)
    known = errors.BY_CODE.get(problem.code) or _BY_STATUS.get(problem.status, RaftfsError)
    error = known(problem.detail or problem.title, outcome=problem.outcome, retry_after_s=retry_after_s)
    if isinstance(error, RangeNotSatisfiable) and (match := _SIZE.fullmatch(headers.get("Content-Range", ""))):
        error.size = int(match[1])
    return error


@contextmanager
def absence_required(is_required: bool) -> Iterator[None]:
    """With ``if_absent``, convert a PreconditionFailed in the block into AlreadyExists (a FileExistsError)."""
    try:
        yield
    except PreconditionFailed as error:
        if not is_required or isinstance(error, LeaseLost):
            raise
        raise AlreadyExists(error.detail, outcome=error.outcome) from None


@contextmanager
def helping(**ways_out: str) -> Iterator[None]:
    """Attach a Python-specific hint to an error raised in the block, because server messages address all clients.
    ``hints`` is keyed by error code; the key ``no_directory`` applies to a missing parent directory."""
    try:
        yield
    except RaftfsError as error:
        missing = "there is no directory" in error.detail
        error.way_out = ways_out.get("no_directory" if missing else error.code) or error.way_out
        raise


def _hint(headers: Mapping[str, str], body: bytes) -> str:
    """Return the start of a plain-text body, which helps to identify a server other than raftfs."""
    if not body or not headers.get("Content-Type", "text/plain").startswith("text/plain"):
        return ""
    text = " ".join(body[:200].decode("utf-8", "replace").split())
    return f": {text}" if text else ""


def _retry_after_s(value: str | None) -> float | None:
    """Return the number in a Retry-After header. A date is ignored, because the clocks may differ."""
    if value is None:
        return None
    try:
        seconds = float(value)
    except ValueError:
        return None
    return seconds if 0 <= seconds < 86_400 else None


def number_of(headers: Mapping[str, str], name: str, url: str) -> int:
    """Return a header as a non-negative integer. Raises BadAnswer if it is missing or malformed."""
    value = headers.get(name, "")
    if not value.isascii() or not value.isdecimal():
        raise BadAnswer(f"the response from {url} has no valid {name} ({value!r})")
    return int(value)


def etag_of(headers: Mapping[str, str], url: str) -> str:
    """Return the strong ``ETag`` of a response. Raises BadAnswer if there is none."""
    value = headers.get("ETag", "")
    if len(value) < 3 or not (value.startswith('"') and value.endswith('"')):
        raise BadAnswer(f"the response from {url} has no strong ETag header ({value!r})")
    return value


def entry_of(path: str, headers: Mapping[str, str], url: str, size: int | None = None) -> Entry:
    """Build an ``Entry`` from response headers, or raise BadAnswer. ``size``: the file size, for a range response."""
    kind = headers.get("Raftfs-Type")
    try:
        revision = _ETAG.fullmatch(etag_of(headers, url))
        if revision is None:
            raise ValueError("ETag")
        return Entry(
            path=path,
            name="" if path == paths.ROOT else paths.split(path)[1],
            type="directory" if kind == "directory" else "file",
            size=0 if kind == "directory" else int(headers["Content-Length"]) if size is None else size,
            revision=int(revision[1]),
            content_type=None if kind == "directory" else headers.get("Content-Type"),
            metadata=_metadata_of(headers),
            **{field: value for field, name in _FIELDS if (value := headers.get(name)) is not None},
        )
    except (KeyError, ValueError) as error:
        wrong = wrong_fields(error, Entry) if isinstance(error, ValidationError) else error
        raise BadAnswer(f"the response from {url} lacks the headers of a raftfs file ({wrong})") from None


kept_entry_of: Final = lru_cache(1024)(entry_of)
"""A cached ``parse_entry`` for the interned headers of multiplexed responses. Callers must not modify the entry."""


def _metadata_of(headers: Mapping[str, str]) -> dict[str, str]:
    return {key: unquote(value) for name, value in headers.items() if (key := _key_of(name)) is not None}


@lru_cache(1024)
def _key_of(header: str) -> str | None:
    """Return the metadata key encoded in a header name, or None for other headers."""
    begin = len(_META)
    return unquote(header[begin:].lower()) if header[:begin].lower() == _META else None
