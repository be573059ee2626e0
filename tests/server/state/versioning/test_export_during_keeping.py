"""An export has the versions that a policy keeps, even while a keeping job has not reached them yet."""

from functools import partial
from pathlib import Path

import pytest

from raftfs.server.state.commands import HistoryPolicy, MakeDirectory, Prune, Remove, SetHistoryPolicy, SetMetadata
from raftfs.server.state.queries.version_export import VersionExportRequest
from raftfs.server.state.reads.exports import export_histories
from raftfs.server.state.reads.housekeeping import needs_pruning
from tests.server.state.driver import Driver, open_test_machine
from tests.server.state.versioning.support import must

FILES = 12


def exported(driver: Driver, path: str) -> list[tuple[str, int]]:
    """Return the path and revision of each version and delete marker."""
    found, cursor = [], None
    while True:
        page = driver.reader.run_query(export_histories, VersionExportRequest(path, cursor=cursor, limit=5))
        for one in page.versions:
            entry = one.marker or one.file.stat
            found.append((entry.path, entry.revision))
        if (cursor := page.next) is None:
            return found


@pytest.mark.parametrize("top", ["/", "/top/d"])
@pytest.mark.parametrize("is_deleted", [False, True], ids=["new policy", "deleted directory"])
def test_export_is_the_same_at_each_step(tmp_path: Path, top: str, is_deleted: bool) -> None:
    opener = partial(open_test_machine, keeping_rows_per_command=2, keeping_rows_per_prune=3)
    with Driver(tmp_path / "state.db", opener) as driver:
        must(driver, MakeDirectory("/top/d", parents=True))
        if is_deleted:
            must(driver, SetHistoryPolicy("/", HistoryPolicy()))
        for number in range(FILES):
            for path in (f"/top/d/{number:02}", f"/other/{number:02}"):
                driver.put(path, b"old", parents=True)
                must(driver, SetMetadata(path, {"key": "value"}))
                driver.put(path, b"new")
                must(driver, SetMetadata(path, {"key": "value"}))
        must(driver, Remove("/top", recursive=True) if is_deleted else SetHistoryPolicy("/top", HistoryPolicy()))
        during = []
        while driver.reader.run_query(needs_pruning, driver.now_ms):
            during.append(exported(driver, top))
            must(driver, Prune())
        after = exported(driver, top)
    assert len([path for path, _ in after if path.startswith("/top")]) == FILES * (3 if is_deleted else 2)
    assert len(during) > 3
    assert during == [after] * len(during)
