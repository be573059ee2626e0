"""The examples of the previous release's manual work with this code, except for those that a change has outdated."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.docs.conftest import ExampleRunner
from tests.docs.manual_pages import PAGES, run_page
from tests.support.releases import PREVIOUS, extract_files

pytestmark = pytest.mark.deep


class Change(NamedTuple):
    """An edit that an example needs. Unless it concerns only wording, the changelog has an upgrade step for it."""

    page: str
    reason: str
    old: str
    new: str


CHANGES: tuple[Change, ...] = ()
"""Empty this after each release."""

USER_PAGES = [name for name in PAGES if not name.startswith("docs/design/")]


@pytest.fixture(scope="module")
def manual(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("manual")
    extract_files(PREVIOUS, folder, "README.md", "docs")
    for change in CHANGES:
        page = folder / change.page
        text = page.read_text(encoding="utf-8")
        assert text.count(change.old) == 1, change
        page.write_text(text.replace(change.old, change.new), encoding="utf-8")
    return folder


@pytest.fixture(scope="module")
def reader(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ExampleRunner]:
    with closing(ExampleRunner(tmp_path_factory.mktemp("reader"))) as runner:
        yield runner


def test_examples_work_in_order(manual: Path, reader: ExampleRunner, subtests: pytest.Subtests) -> None:
    pages = [name for name in USER_PAGES if (manual / name).exists()]
    assert pages
    for name in pages:
        with subtests.test(name):
            run_page(name, reader, manual)
