"""A state machine with one key, and the version IDs that S3 lists for it."""

import pytest

from raftfs.server.state.queries.version_export import VersionExportRequest
from raftfs.server.state.reads.exports import export_histories
from raftfs.server.state.reads.history import fill_version_ids, list_path_history
from tests.server.state.driver import Driver

KEY = "/b/a"


@pytest.fixture
def driver(tmp_path):
    with Driver(tmp_path / "state.db") as driver:
        yield driver


def shown_ids(driver):
    """Return the IDs that S3 lists, newest first, after checking that the history and the export agree."""
    page = driver.reader.run_query(list_path_history, KEY, limit=100)
    driver.reader.run_query(fill_version_ids, page.entries, page.removals)
    items = [(one.since, one.stat.version_id) for one in page.entries if not one.is_hidden]
    items += [(one.revision, one.version_id) for one in page.removals if one.version_id and not one.is_hidden]
    listed = [version_id for _, version_id in sorted(items, reverse=True)]
    exported = driver.reader.run_query(export_histories, VersionExportRequest("/b", only=[KEY])).versions
    assert [(one.marker or one.file.stat).version_id for one in exported if not one.is_hidden] == listed
    return listed
