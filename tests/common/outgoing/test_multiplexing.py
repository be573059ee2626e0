"""Responses from a multiplexed connection have the same interface as HTTP responses."""

from raftfs.common.outgoing.buffered_response import BufferedResponse
from raftfs.common.protocol.multiplexing_protocol import FramedResponse


def test_raw_response_exposes_all_headers_and_the_body() -> None:
    lines = ("HTTP/1.1 200 OK", 'ETag: "r5"', "Raftfs-Revision: 7", "X: a: b", "Date: day 7")
    data = "\r\n".join((*lines, "Server: x", "", "Date: body")).encode()
    response = BufferedResponse("http://node:1", "GET", "/v1/files/f", FramedResponse(1, 200, [], data, is_raw=True))
    assert dict(response.headers) == {
        "ETag": '"r5"',
        "Raftfs-Revision": "7",
        "X": "a: b",
        "Date": "day 7",
        "Server": "x",
        "Content-Length": "10",
    }
    assert response.body == b"Date: body"
    assert str(response.url) == response.url_text == "http://node:1/v1/files/f"
