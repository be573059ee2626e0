"""Encoding paths for request targets."""

from __future__ import annotations

import pytest

from raftfs.client.http.encoding import quoted
from raftfs.errors import InvalidPath


@pytest.mark.parametrize(
    ("path", "target"),
    [
        ("/", "/"), ("/a/b-c_1.txt", "/a/b-c_1.txt"), ("a/b/", "/a/b"), ("/.a/..b", "/.a/..b"), ("/a b", "/a%20b"),
        ("/ä?#%", "/%C3%A4%3F%23%25"), ("/a\n", "/a%0A"), (f"/{'a' * 255}", f"/{'a' * 255}"),
    ],
)  # fmt: skip
def test_a_path_is_encoded_where_a_url_needs_it(path: str, target: str) -> None:
    assert quoted(path) == target


@pytest.mark.parametrize("path", ["/a//b", "/a/./b", "/a/..", "//", "/a\0", f"/{'a' * 256}", "/a" * 2049])
def test_no_target_is_made_of_a_path_that_the_store_refuses(path: str) -> None:
    with pytest.raises(InvalidPath):
        quoted(path)
