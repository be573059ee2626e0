"""Responses from a multiplexed connection have the same interface as HTTP responses."""

from __future__ import annotations

from raftfs.http.connections.multiplexed_connection import FramedResponse
from raftfs.outgoing.buffered_response import BufferedResponse


def raw_response(revision: int, etag: str = '"r5"') -> BufferedResponse:
    lines = ("HTTP/1.1 200 OK", f"ETag: {etag}", f"Raftfs-Revision: {revision}", "X: a: b", f"Date: day {revision}")
    data = "\r\n".join((*lines, "Server: x", "", "Date: body")).encode()
    return BufferedResponse("http://node:1", "GET", "/v1/files/f", FramedResponse(1, 200, [], data, is_raw=True))


def test_raw_response_exposes_all_headers_and_the_body() -> None:
    response = raw_response(7)
    assert dict(response.headers) == {
        "ETag": '"r5"', "Raftfs-Revision": "7", "X": "a: b", "Date": "day 7", "Server": "x", "Content-Length": "10",
    }  # fmt: skip
    assert response.body == b"Date: body"
    assert str(response.url) == response.url_text == "http://node:1/v1/files/f"


def test_stable_headers_are_interned_until_the_file_changes() -> None:
    first, later, changed = raw_response(7), raw_response(8), raw_response(9, '"r9"')
    assert first.stable_headers is later.stable_headers
    assert first.stable_headers is not None
    assert dict(first.stable_headers) == {"ETag": '"r5"', "X": "a: b", "Server": "x"}
    assert changed.stable_headers is not first.stable_headers
    assert (first.headers["Raftfs-Revision"], later.headers["Raftfs-Revision"]) == ("7", "8")
