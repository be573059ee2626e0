"""Converting responses into models and exceptions."""

import json

import pytest

from raftfs import errors
from raftfs.client import export_pages
from raftfs.client.http import responses
from raftfs.models import Entry

URL = "http://node"


def problem_body(code: str, status: int, **fields: object) -> bytes:
    return json.dumps(
        {"type": "about:blank", "title": "Title", "status": status, "detail": "why", "code": code, **fields}
    ).encode()


@pytest.mark.parametrize("code", sorted(errors.BY_CODE))
def test_each_error_code_maps_to_its_exception_class(code: str) -> None:
    known = errors.BY_CODE[code]
    body = problem_body(code, known.status, outcome="not_applied")
    error = responses.parse_error(known.status, {"Retry-After": "3"}, body, URL)
    assert type(error) is known
    assert (error.detail.partition(". ")[0], error.outcome, error.retry_after_s) == ("why", "not_applied", 3.0)


@pytest.mark.parametrize(
    ("status", "known"),
    [
        (400, errors.InvalidRequest),
        (401, PermissionError),
        (409, errors.Conflict),
        (412, errors.PreconditionFailed),
        (413, errors.TooLarge),
        (416, errors.RangeNotSatisfiable),
        (422, errors.InvalidRequest),
        (429, errors.Overloaded),
        (500, errors.RaftfsError),
        (502, errors.Unavailable),
        (503, ConnectionError),
        (504, TimeoutError),
        (507, errors.StorageFull),
        (599, errors.RaftfsError),
    ],
)
def test_unknown_codes_and_foreign_responses_map_by_status(status: int, known: type[Exception]) -> None:
    assert isinstance(responses.parse_error(status, {}, problem_body("from_the_future", status), URL), known)
    foreign = responses.parse_error(status, {"Content-Type": "text/plain"}, b"some proxy\nis down", URL)
    assert isinstance(foreign, known)
    assert "some proxy is down" in foreign.detail
    assert URL in foreign.detail


def test_only_raftfs_can_report_that_a_file_does_not_exist() -> None:
    assert isinstance(responses.parse_error(404, {}, problem_body("from_the_future", 404), URL), FileNotFoundError)
    assert isinstance(responses.parse_error(404, {"Raftfs-Error": "not_found"}, b"", URL), FileNotFoundError)
    for body in (b"", b"default backend - 404"):
        assert type(responses.parse_error(404, {}, body, URL)) is errors.BadAnswer


def test_error_code_is_read_from_a_header_if_there_is_no_body() -> None:
    error = responses.parse_error(409, {"Raftfs-Error": "is_a_directory"}, b"", URL)
    assert isinstance(error, IsADirectoryError)


def test_unexpected_non_error_status_becomes_bad_answer() -> None:
    error = responses.parse_error(302, {}, b"", URL)
    assert isinstance(error, errors.BadAnswer)
    assert "302" in error.detail


@pytest.mark.parametrize("value", ["", "x", "-1", "inf", "nan", "Wed, 21 Oct 2015 07:28:00 GMT", "1e9"])
def test_invalid_retry_after_is_ignored(value: str) -> None:
    assert responses.parse_error(503, {"Retry-After": value}, b"", URL).retry_after_s is None


def test_retry_after_in_milliseconds_is_preferred() -> None:
    headers = {"Retry-After": "1", "Raftfs-Retry-After-Ms": "50"}
    assert responses.parse_error(503, headers, b"", URL).retry_after_s == 0.05


@pytest.mark.parametrize("body", [b"", b"<html>", b"[]", b"{}", b'{"path": 3}', b"\xff\xfe"])
def test_invalid_body_error_names_the_url_and_the_model(body: bytes) -> None:
    with pytest.raises(errors.BadAnswer, match=r"from http://node is not a valid Entry"):
        responses.parse_model(Entry, body, URL)


@pytest.mark.parametrize("headers", [{}, {"Raftfs-Revision": "-1"}, {"Raftfs-Revision": "x"}, {"Raftfs-Revision": "٣"}])
def test_a_revision_must_be_a_number(headers: dict[str, str]) -> None:
    with pytest.raises(errors.BadAnswer, match="Raftfs-Revision"):
        responses.parse_int_header(headers, "Raftfs-Revision", URL)


@pytest.mark.parametrize("etag", ["", "r5", 'W/"r5"', '"'])
def test_an_etag_must_be_strong(etag: str) -> None:
    with pytest.raises(errors.BadAnswer, match="ETag"):
        responses.parse_etag({"ETag": etag}, URL)


def test_head_response_without_entry_headers_is_rejected() -> None:
    with pytest.raises(errors.BadAnswer, match="lacks the headers"):
        responses.parse_entry("/f", {"ETag": '"r5"', "Content-Length": "3"}, URL)


@pytest.mark.parametrize("body", [b"", b"[]", b"\xff", b'{"entries": [{}], "next": null, "revision": 1}'])
def test_malformed_export_page_raises_bad_answer(body: bytes) -> None:
    with pytest.raises(errors.BadAnswer, match=URL):
        export_pages.decode_page(body, URL)
