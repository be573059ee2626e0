"""Responses from a multiplexed connection have the same interface as HTTP responses."""

from __future__ import annotations

from raftfs.http.multiplexed_connection import FramedAnswer
from raftfs.outgoing.multiplexing import WholeAnswer


def answer(revision: int, etag: str = '"r5"') -> WholeAnswer:
    lines = ("HTTP/1.1 200 OK", f"ETag: {etag}", f"Raftfs-Revision: {revision}", "X: a: b", f"Date: day {revision}")
    data = "\r\n".join((*lines, "Server: x", "", "Date: body")).encode()
    return WholeAnswer("http://node:1", "GET", "/v1/files/f", FramedAnswer(1, 200, [], data, whole=True))


def test_an_answer_has_all_its_headers_and_its_body() -> None:
    found = answer(7)
    assert dict(found.headers) == {
        "ETag": '"r5"', "Raftfs-Revision": "7", "X": "a: b", "Date": "day 7", "Server": "x", "Content-Length": "10",
    }  # fmt: skip
    assert found.body == b"Date: body"
    assert str(found.url) == found.address == "http://node:1/v1/files/f"


def test_headers_come_again_until_the_file_changes() -> None:
    first, later, changed = answer(7), answer(8), answer(9, '"r9"')
    assert first.lasting is later.lasting
    assert first.lasting is not None
    assert dict(first.lasting) == {"ETag": '"r5"', "X": "a: b", "Server": "x"}
    assert changed.lasting is not first.lasting
    assert (first.headers["Raftfs-Revision"], later.headers["Raftfs-Revision"]) == ("7", "8")
