"""Which values count as mistakes. ``tests/server/api/test_new_values.py`` tests what a node does about them."""

import pytest

from raftfs.common import input_mistakes


@pytest.mark.parametrize(
    "origin",
    [
        "*",
        "null",
        "https://example.org",
        "HTTPS://Example.org:8443",
        "http://example.org:443",
        "http://localhost:*",
        "http://[::1]:8080",
        "*.example.org",
        "*://example.org",
        "http*://example.org",
        "https://*",
        "http*",
        "capacitor://localhost",
        "file://",
    ],
)
def test_origins_that_a_browser_can_send(origin: str) -> None:
    assert not list(input_mistakes.in_origins([origin]))


@pytest.mark.parametrize(
    "origin",
    [
        "",
        "example.org",
        "localhost:3000",
        "https://example.org/",
        "https://example.org/*",
        "*.example.org/",
        "https://example.org ",
        "https://example.org\n",
        "https://example.org:443",
        "http://*:80",
        "https://a.example,https://b.example",
        "https://bücher.example",
    ],
)
def test_origins_that_no_browser_sends(origin: str) -> None:
    assert [mistake.value for mistake in input_mistakes.in_origins([origin])] == [origin]


@pytest.mark.parametrize("prefix", ["", "app", "app/", "app/2026-", "my report ", "my app/x", ".", "app/.."])
def test_ordinary_prefixes(prefix: str) -> None:
    assert not list(input_mistakes.in_lifecycle_prefixes("/logs", [prefix]))
