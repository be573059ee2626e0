"""The compact listing, and the JSON listing of older nodes."""

import msgspec
import pytest
from msgspec.structs import astuple

from raftfs.common.net.decoding import UNDECODABLE
from raftfs.common.protocol.key_listing import MEDIA_TYPE, decode_page


def test_fields_that_a_newer_node_appends_are_ignored() -> None:
    known = ("/b/k", "file", 3, 7, 1000, {"a": "b"}, 5, "text/plain")
    body = msgspec.msgpack.encode({"entries": [(*known, "new")], "next": "k", "revision": 9, "new": 1})
    page = decode_page(body, MEDIA_TYPE)
    assert (list(map(astuple, page.entries)), page.next, page.revision) == ([known], "k", 9)


@pytest.mark.parametrize("content_type", [MEDIA_TYPE, "application/json", None])
def test_other_content_is_rejected(content_type: str | None) -> None:
    with pytest.raises(UNDECODABLE):
        decode_page(b"<html>", content_type)
