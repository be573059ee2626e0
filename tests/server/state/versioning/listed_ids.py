"""A state machine with one key, and the version IDs that S3 lists for it."""

from __future__ import annotations

import pytest

from raftfs.server.state.queries.version_export import VersionExportRequest
from tests.server.state.driver import Driver

KEY = "/b/a"


@pytest.fixture
def driver(tmp_path):
    with Driver(tmp_path / "state.db") as driver:
        yield driver


def shown_ids(driver):
    """Return the IDs that S3 lists, newest first, after checking that the history and the export agree."""
    page = driver.reader.history(KEY, limit=100)
    driver.reader.add_version_ids(page.entries, page.removals)
    items = [(one.since, one.stat.version_id) for one in page.entries if not one.is_hidden]
    items += [(one.revision, one.version_id) for one in page.removals if one.version_id and not one.is_hidden]
    listed = [version_id for _, version_id in sorted(items, reverse=True)]
    exported = driver.reader.export_versions(VersionExportRequest("/b", only=[KEY])).versions
    assert [(one.marker or one.file.stat).version_id for one in exported if not one.is_hidden] == listed
    return listed
