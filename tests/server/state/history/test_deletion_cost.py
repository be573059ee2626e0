"""The number of statements with which every member deletes a file permanently."""

import sqlite3

import pytest

from raftfs.server.state import commands as c
from tests.server.state.driver import Driver
from tests.server.state.versioning.support import must, versioned_bucket

FILES = 50


def trash_commands(driver: Driver, paths):
    commands = []
    for path in paths:
        written = must(driver, c.CommitFile(path, 1, b"x", parents=True))
        must(driver, c.Remove(path, "file"))
        commands.append(c.Forget(path, [written.revision], if_absent=True))
    return commands


def version_commands(driver: Driver, paths):
    versioned_bucket(driver)
    written = [must(driver, c.CommitFile(path, 1, b"x", as_key=True)).stat for path in paths]
    return [c.DeleteKeys([c.KeyDeletion(one.path, version_id=one.version_id) for one in written])]


def apply_deletions(driver: Driver, commands):
    results = driver.apply_entry(*(c.encode(c.Envelope(command, driver.now_ms)) for command in commands))
    deleted = [one for result in results for one in result.operations if one.inode]
    assert len(deleted) == FILES


def paths_in(directory):
    return [f"{directory}/{number}" for number in range(FILES)]


@pytest.mark.parametrize("directory", ["/b", "/b/1/2/3/4/5/6/7/8"])
@pytest.mark.parametrize(("prepare", "statements_max"), [(trash_commands, 35), (version_commands, 46)])
def test_statements_per_file_at_any_depth(driver: Driver, prepare, statements_max, directory):
    commands = prepare(driver, paths_in(directory))
    must(driver, c.CommitFile(f"{directory}/stays", 1, b"x"))
    statements = []
    driver.machine._db.set_trace_callback(statements.append)
    apply_deletions(driver, commands)
    assert len(statements) // FILES <= statements_max


@pytest.mark.parametrize("prepare", [trash_commands, version_commands])
def test_no_statement_is_compiled_for_each_file(driver: Driver, prepare):
    must(driver, c.MakeDirectory("/b"))
    must(driver, c.Remove("/b", "directory"))  # so that each search looks up every name, starting in the root
    commands = prepare(driver, paths_in("/b/directory"))
    actions = []

    def authorize(action, *_details):  # SQLite calls this while it compiles
        actions.append(action)
        return sqlite3.SQLITE_OK

    driver.machine._db.set_authorizer(authorize)
    apply_deletions(driver, commands)
    driver.machine._db.set_authorizer(None)
    assert actions.count(sqlite3.SQLITE_SELECT) < 3 * FILES


def test_later_commands_of_the_entry_see_the_directory_times(driver: Driver):
    """``Remove`` reads only stored times, so its result depends on the commands before it storing theirs."""
    written = must(driver, c.CommitFile("/directory/file", 1, b"x", parents=True))
    commands = [
        c.Remove("/directory/file", "file"),
        c.Forget("/directory/file", [written.revision]),
        c.Remove("/directory", "directory"),
    ]
    later_ms = driver.now_ms + 5
    *_, removed = driver.apply_entry(*(c.encode(c.Envelope(command, later_ms)) for command in commands))
    assert removed.stat.names_changed_ms == later_ms
