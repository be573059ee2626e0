"""Each invariant of the tables detects a planted corruption. The random tests rely on them after every command."""

import importlib
import pkgutil
import sqlite3
from collections.abc import Iterator
from contextlib import closing

import pytest

import raftfs.server.state
from raftfs.server.state import DefaultRetention
from raftfs.server.state import commands as c
from raftfs.server.state.standby_markers import StandbyMarker, StandbyMarkerChange
from tests.fault_injection.simulation.checks.tables import INVARIANTS, find_violations
from tests.server.state.driver import CheckedDriver, chunk
from tests.server.state.versioning.support import must, versioned_bucket

_KEPT_DATA = "WHERE id = (SELECT min(id) FROM kept_version WHERE path = '/b/d/f' AND content IS NOT NULL)"
CORRUPTIONS = [
    # The start of the invariant that must fail, and the SQL that breaks it.
    ("Each inode in", "DELETE FROM dirent WHERE name = 'large'"),
    ("Each inode in", "INSERT INTO dirent SELECT parent, 'link', inode, rev_from FROM dirent WHERE name = 'large'"),
    ("Each such name", "DELETE FROM version WHERE inode = (SELECT inode FROM dirent WHERE name = 'large')"),
    ("The parent of a live name", "UPDATE dirent SET parent = 999 WHERE name = 'large'"),
    ("Only directories", "INSERT INTO quota (inode) SELECT inode FROM dirent WHERE name = 'large'"),
    ("A row of `version_past`", "UPDATE version_past SET rev_to = rev_to + 1"),
    ("A content has one reference", "UPDATE content_share SET more = more + 1"),
    ("A content has one reference", "DELETE FROM content_share"),
    ("A content has one reference", "INSERT INTO content_share VALUES (999, 1)"),
    ("A content has one reference", "DELETE FROM withheld_version"),
    ("A version's content", f"DELETE FROM content WHERE id = (SELECT content FROM kept_version {_KEPT_DATA})"),
    ("A version's content", "DELETE FROM content_appended"),
    ("A version's content", "UPDATE content_chunk SET length = length - 1"),
    ("A row of `content`", "INSERT INTO content VALUES (999, x'00')"),
    ("Chunks and appended bytes", "INSERT INTO content_appended VALUES (999, 0, x'00')"),
    ("No id is more than one", "INSERT INTO content_freed SELECT max(content) FROM locked_version"),
    ("A digest has a row", "UPDATE chunk SET holds = holds + 1"),
    ("A digest has a row", "DELETE FROM chunk"),
    ("A digest has a row", "INSERT INTO chunk VALUES (x'00', 1, 0, 999)"),
    ("A piece is no longer", "UPDATE chunk SET length = length - 1"),
    ("A row of `patched`", "UPDATE patched SET content = 999"),
    ("A row of `patched`", "DELETE FROM series"),
    ("A series has", "DELETE FROM patched"),
    ("A series has", "UPDATE series SET base = newest"),
    ("A patch has", "DELETE FROM content WHERE id IN (SELECT content FROM patch)"),
    ("A patch has", "UPDATE patch SET series = 999"),
    ("Within a path, no two rows have the same position, origin", "UPDATE kept_version SET since = 1"),
    ("Within a path, no two rows have the same position, origin", "UPDATE kept_version SET origin = 1"),
    ("Within a path, no two rows have the same position, origin", "UPDATE kept_version SET version_id = 'null'"),
    ("Within a path, no two rows have the same position, origin", "UPDATE kept_version SET read_at = 1"),
    ("Each row has a version ID", f"UPDATE kept_version SET version_id = '' {_KEPT_DATA}"),
    ("Each row has a version ID", f"UPDATE kept_version SET until = since {_KEPT_DATA}"),
    ("A delete marker", "UPDATE kept_version SET size = 1 WHERE content IS NULL"),
    ("An address", f"UPDATE kept_version SET read_at = (SELECT revision FROM meta) {_KEPT_DATA}"),
    ("`kept_below`", "UPDATE kept_below SET bytes = bytes + 1 WHERE path = '/'"),
    ("`kept_below`", "DELETE FROM kept_below WHERE path = '/b/d'"),
    ("`kept_below`", "INSERT INTO kept_below VALUES ('/other', 0, 0)"),
    ("Each row lies at or below", "DELETE FROM lock_configuration"),
    ("Within a path, no two rows have the same position, and", "UPDATE locked_version SET since = 1"),
    ("Within a path, no two rows have the same position, and", "UPDATE locked_version SET until = NULL"),
    ("A current row", "UPDATE locked_version SET inode = 999"),
    ("Any other row", "UPDATE locked_version SET until = since WHERE until IS NOT NULL"),
    ("The data of one origin", "UPDATE locked_version SET legal_hold = 1 WHERE until IS NULL"),
    ("The data of one origin", "UPDATE locked_version SET origin = 1, retain_until_ms = 1, steady_end_ms = 1"),
    ("`withheld_total`", "UPDATE withheld_total SET bytes = 0"),
    ("A withheld version", "UPDATE withheld_version SET due_ms = withheld_ms"),
    ("A row hides only the past", "UPDATE forgotten SET until = 999"),
    ("A row that names an inode", "INSERT INTO forgotten SELECT '/x', rev_from, inode, rev_from, 0, 0 FROM version"),
    ("A reinstated version", "UPDATE forgotten SET since = 0"),
]


def fill_all_tables(driver: CheckedDriver) -> None:
    must(driver, c.MakeDirectory("/locked"))
    must(driver, c.ConfigureObjectLock("/locked", DefaultRetention("compliance", days=1)))
    driver.put("/locked/f", b"one")
    driver.put("/locked/f", b"two")
    must(driver, c.SetMetadata("/locked/f", {"mtime": "1"}))

    written = must(driver, c.CommitChunk(c.CommitFile("/large", 100), chunk(1), []))
    patched = c.CommitFile("/large", 100, sources=[c.SourceFile("/large", written.revision)])
    must(driver, c.PatchFile(patched, [c.Patch(1, b"x")]))
    driver.put("/log", b"one")
    must(driver, c.Append("/log", 3, b"two"))
    must(driver, c.Forget("/log", [driver.put("/log", b"mistake").revision]))

    versioned_bucket(driver)
    revisions = [driver.put("/b/d/f", data, parents=True).revision for data in (b"one", b"two", b"three")]
    must(driver, c.Remove("/b/d/f"))
    marker = StandbyMarker("source", ["/b"], version_cursor="0-0")
    must(driver, c.Transaction([], [], StandbyMarkerChange(0, marker)))
    must(driver, c.WithholdVersions(1, {"/b/d/f": revisions[:1]}))


@pytest.fixture(scope="module")
def db(tmp_path_factory: pytest.TempPathFactory) -> Iterator[sqlite3.Connection]:
    """A copy in memory of a state that has rows of every kind."""
    with CheckedDriver(tmp_path_factory.mktemp("tables") / "state.db") as driver:
        fill_all_tables(driver)
        with closing(sqlite3.connect(":memory:")) as copy:
            driver.reader.run_query(lambda source: source.backup(copy))
            yield copy


def invariant_starting_with(start: str) -> str:
    (statement,) = [one for one in INVARIANTS if one.startswith(start)]
    return statement


@pytest.mark.parametrize(("start", "corruption"), CORRUPTIONS)
def test_corruption_is_detected(db: sqlite3.Connection, start: str, corruption: str) -> None:
    assert find_violations(db) == {}
    try:
        db.execute(corruption)
        assert invariant_starting_with(start) in find_violations(db)
    finally:
        db.rollback()


def test_every_declared_invariant_is_checked_and_has_a_corruption() -> None:
    modules = pkgutil.walk_packages(raftfs.server.state.__path__, "raftfs.server.state.")
    declared = [one for module in modules for one in getattr(importlib.import_module(module.name), "INVARIANTS", ())]
    assert sorted(declared) == sorted(INVARIANTS)
    assert {invariant_starting_with(start) for start, _ in CORRUPTIONS} == INVARIANTS.keys()
