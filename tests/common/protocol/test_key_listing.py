"""The compact listing."""

import msgspec
import pytest
from msgspec.structs import astuple

from raftfs.common.net.decoding import UNDECODABLE
from raftfs.common.protocol.key_listing import decode_page


def test_fields_that_a_newer_node_appends_are_ignored() -> None:
    known = ("/b/k", "file", 3, 7, 1000, {"a": "b"}, 5, "text/plain")
    body = msgspec.msgpack.encode({"entries": [(*known, "new")], "next": "k", "revision": 9, "new": 1})
    page = decode_page(body)
    assert (list(map(astuple, page.entries)), page.next, page.revision) == ([known], "k", 9)


def test_other_content_is_rejected() -> None:
    with pytest.raises(UNDECODABLE):
        decode_page(b"<html>")
