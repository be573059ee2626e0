"""The manual stays short enough to read. To add to a full part, remove something from it."""

import pytest

from tests.support.repository import ROOT

GUIDES = ("index.md", "migrate.md", "getting-started/*.md", "how-to/*.md", "examples/*.md", "operations/*.md")


@pytest.mark.parametrize(("patterns", "words_max"), [(["**/*.md"], 140_000), (GUIDES, 43_000)], ids=["all", "guides"])
def test_pages_fit_their_budget(patterns, words_max):
    pages = [page for pattern in patterns for page in (ROOT / "docs").glob(pattern) if "_build" not in page.parts]
    words = sum(len(page.read_text(encoding="utf-8").split()) for page in pages)
    assert 0 < words <= words_max
