"""Turns HTTP answers into models and errors. A server may send anything, so everything is checked."""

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
_FIELDS: Final = tuple((field, istr(name)) for field, name in ENTRY_HEADERS.items())  # found faster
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
    """Return the body of an answer. Raises BadAnswer if it is too long."""
    return await read_body(response, CLIENT_ANSWER_BYTES_MAX, BadAnswer)


async def read_model(model: type[Model], response: Answer) -> Model:
    """Return the body of an answer as ``parse`` does."""
    return parse(model, await read_answer(response), str(response.url))


def parse(model: type[Model], body: bytes, url: str) -> Model:
    """Return the body of an answer as a model. Raises BadAnswer, which says what came instead."""
    try:
        return model.model_validate_json(body)
    except ValidationError as error:
        first = error.errors()[0]
        where = ".".join(map(str, first["loc"])) or "body"
        raise BadAnswer(f"the response from {url} is not a valid {model.__name__} ({where}: {reason(first)})") from None


def error_of(status: int, headers: Mapping[str, str], body: bytes, url: str) -> RaftfsError:
    """Return the error of an answer: by the ``code`` of its problem, or by its status if the code is missing or
    unknown."""
    finer_ms = _retry_after_s(headers.get("Raftfs-Retry-After-Ms"))
    retry_after_s = _retry_after_s(headers.get("Retry-After")) if finer_ms is None else finer_ms / 1000
    try:
        problem = Problem.model_validate_json(body)
    except ValidationError:
        if status < 400:
            return BadAnswer(f"{url} returned the unexpected status {status}: is this the URL of a raftfs server?")
        if (ours := errors.BY_CODE.get(headers.get("Raftfs-Error", ""))) is not None:
            # The answer to a HEAD has no body; its code is in a header.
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
    """Raise AlreadyExists, which is Python's FileExistsError, for a PreconditionFailed in the body, if the precondition
    was that nothing exists."""
    try:
        yield
    except PreconditionFailed as error:
        if not is_required or isinstance(error, LeaseLost):
            raise
        raise AlreadyExists(error.detail, outcome=error.outcome) from None


@contextmanager
def helping(**ways_out: str) -> Iterator[None]:
    """Add to an error of the body how a Python program avoids it. Servers write their texts for all clients.

    ``ways_out`` are by the errors' codes; ``no_directory`` is for a missing directory above a path.
    """
    try:
        yield
    except RaftfsError as error:
        missing = "there is no directory" in error.detail
        error.way_out = ways_out.get("no_directory" if missing else error.code) or error.way_out
        raise


def _hint(headers: Mapping[str, str], body: bytes) -> str:
    """Return the beginning of another server's text answer, which helps to recognise that server."""
    if not body or not headers.get("Content-Type", "text/plain").startswith("text/plain"):
        return ""
    text = " ".join(body[:200].decode("utf-8", "replace").split())
    return f": {text}" if text else ""


def _retry_after_s(value: str | None) -> float | None:
    """Return the seconds of a Retry-After header. A date is ignored, as the two clocks may differ."""
    if value is None:
        return None
    try:
        seconds = float(value)
    except ValueError:
        return None
    return seconds if 0 <= seconds < 86_400 else None


def number_of(headers: Mapping[str, str], name: str, url: str) -> int:
    """Return a header that must be a number. Raises BadAnswer if it is missing or something else."""
    value = headers.get(name, "")
    if not value.isascii() or not value.isdecimal():
        raise BadAnswer(f"the response from {url} has no valid {name} ({value!r})")
    return int(value)


def etag_of(headers: Mapping[str, str], url: str) -> str:
    """Return the strong ``ETag`` of an answer. Raises BadAnswer if there is none."""
    value = headers.get("ETag", "")
    if len(value) < 3 or not (value.startswith('"') and value.endswith('"')):
        raise BadAnswer(f"the response from {url} has no strong ETag header ({value!r})")
    return value


def entry_of(path: str, headers: Mapping[str, str], url: str, size: int | None = None) -> Entry:
    """Return the entry that the headers of an answer describe. ``size``: that of the file, if the answer has only a
    part of it. Raises BadAnswer if a header is missing."""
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
"""The same for headers that come again (``WholeAnswer.lasting``). Callers must not change the entry."""


def _metadata_of(headers: Mapping[str, str]) -> dict[str, str]:
    return {key: unquote(value) for name, value in headers.items() if (key := _key_of(name)) is not None}


@lru_cache(1024)
def _key_of(header: str) -> str | None:
    """Return the key of the metadata that a header has; None for other headers."""
    begin = len(_META)
    return unquote(header[begin:].lower()) if header[:begin].lower() == _META else None
