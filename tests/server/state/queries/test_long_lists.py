"""In a directory of 200,000 entries, every page costs the same work and memory as the first."""

import tracemalloc
from collections.abc import Iterator

import pytest

from raftfs.limits import PAGE_ENTRIES_DEFAULT
from raftfs.server.state.commands import MakeDirectory, Page
from raftfs.server.state.reads.listings import list_entries
from tests.server.state.driver import Driver

ENTRIES = 200_000
PAGE_MEMORY_BYTES_MAX = 8 * 1024 * 1024
INSTRUCTIONS_PER_STEP = 100  # the interval of SQLite's progress handler


@pytest.fixture(scope="module")
def long(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Driver]:
    with Driver(tmp_path_factory.mktemp("long") / "state.db") as driver:
        driver.do(MakeDirectory("/d"))
        driver.put("/d/f000000", b"x")
        insert_files(driver, driver.stat("/d").inode, driver.stat("/d/f000000").inode)
        driver.reopen()
        yield driver


def insert_files(driver: Driver, parent: int, inode: int) -> None:
    """Insert the rows of ENTRIES files directly, instead of committing each file."""
    db = driver.machine._db
    numbers = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < :entries - 1)"
    names = f"{numbers} INSERT INTO dirent SELECT :parent, printf('f%06d', i), :inode + i, 1 FROM n"
    versions = f"{numbers} INSERT INTO version SELECT :inode + i, 1, 1, 1, 1, i + 100, 'x/y', NULL FROM n"
    db.execute("BEGIN")
    db.execute(names, {"entries": ENTRIES, "parent": parent, "inode": inode})
    db.execute(versions, {"entries": ENTRIES, "inode": inode})
    db.execute("UPDATE meta SET last_inode = ?, last_content = ?", (inode + ENTRIES, ENTRIES + 100))
    db.execute("COMMIT")


@pytest.mark.sample(1)
@pytest.mark.parametrize("changes", [False, True], ids=["at rest", "while files change"])
def test_each_page_costs_the_same(long: Driver, changes: bool) -> None:
    """With ``changes``, the later pages are read at a past revision."""
    steps, names, cursor = [0], 0, None
    long.reader._db.set_progress_handler(lambda: steps.append(steps.pop() + 1), INSTRUCTIONS_PER_STEP)
    costs = []
    while True:
        page: Page = long.reader.run_query(list_entries, "/d", limit=PAGE_ENTRIES_DEFAULT, cursor=cursor)
        costs.append(steps[0])
        steps[0] = 0
        names += len(page.entries)
        cursor = page.next
        if cursor is None:
            break
        if changes:
            long.put(f"/d/f{names // 2:06d}", b"new")
            long.put(f"/d/f{names:06d}-new", b"")
    assert names == ENTRIES
    assert max(costs[1:]) < 1.3 * min(costs[1:-1]), costs


def test_memory_use_of_a_page_is_bounded(long: Driver) -> None:
    cursor = long.reader.run_query(list_entries, "/d", limit=PAGE_ENTRIES_DEFAULT).next
    tracemalloc.start()
    try:
        for _ in range(5):
            cursor = long.reader.run_query(list_entries, "/d", limit=PAGE_ENTRIES_DEFAULT, cursor=cursor).next
        assert tracemalloc.get_traced_memory()[1] < PAGE_MEMORY_BYTES_MAX
    finally:
        tracemalloc.stop()
