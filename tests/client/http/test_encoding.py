"""Encoding paths for request targets."""

import pytest

from raftfs.client.http.encoding import quote_path
from raftfs.errors import InvalidPath


@pytest.mark.parametrize(
    ("path", "target"),
    [
        ("/", "/"),
        ("/a/b-c_1.txt", "/a/b-c_1.txt"),
        ("a/b/", "/a/b"),
        ("/.a/..b", "/.a/..b"),
        ("/a b", "/a%20b"),
        ("/ä?#%", "/%C3%A4%3F%23%25"),
        ("/a\n", "/a%0A"),
        (f"/{'a' * 255}", f"/{'a' * 255}"),
    ],
)
def test_path_is_normalized_and_percent_encoded(path: str, target: str) -> None:
    assert quote_path(path) == target


@pytest.mark.parametrize("path", ["/a//b", "/a/./b", "/a/..", "//", "/a\0", f"/{'a' * 256}", "/a" * 2049])
def test_invalid_path_is_rejected_when_encoded(path: str) -> None:
    with pytest.raises(InvalidPath):
        quote_path(path)
