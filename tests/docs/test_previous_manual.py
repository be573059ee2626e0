"""The examples of the previous release's manual work with this code, except for those that a change has outdated."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.docs.conftest import ExampleRunner
from tests.docs.manual_pages import run_page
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

PAGES = (
    "README.md",
    "docs/getting-started/tutorial.md",
    "docs/getting-started/connect.md",
    "docs/migrate.md",
    "docs/how-to/mount.md",
    "docs/how-to/s3.md",
    "docs/how-to/webdav.md",
    "docs/how-to/cli.md",
    "docs/how-to/sync.md",
    "docs/how-to/python.md",
    "docs/how-to/hosts.md",
    "docs/how-to/http-api.md",
    "docs/reference/http.md",
    "docs/how-to/data-protection.md",
    "docs/how-to/history.md",
    "docs/how-to/buckets.md",
    "docs/how-to/authorship.md",
    "docs/how-to/lifecycle.md",
    "docs/how-to/object-lock.md",
    "docs/how-to/sharing.md",
    "docs/how-to/users.md",
    "docs/how-to/leases.md",
    "docs/operations/certificates.md",
    "docs/operations/security.md",
    "docs/operations/backup.md",
    "docs/operations/replication.md",
    "docs/operations/monitoring.md",
)
"""That release's pages for users, in its order. After each release, copy this and the next from manual_pages.py."""

ASSUMED_CLUSTERS: dict[str, str] = {}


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
    for name in PAGES:
        with subtests.test(name):
            run_page(name, reader, manual, ASSUMED_CLUSTERS)
