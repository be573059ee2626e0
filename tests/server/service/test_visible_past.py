"""Which directories of one name belong to its present owner, also in an earlier data format and after pruning."""

from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from raftfs.compatibility.formats import Since
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.errors import Forbidden, NotFound, Pruned
from raftfs.server.service.caller import Caller
from raftfs.server.service.files.former_bucket_guard import _confine_to_visible_past
from raftfs.server.service.past_guard import require_own_past
from raftfs.server.service.visible_past import VisiblePast
from raftfs.server.state import StateMachine
from raftfs.server.state import commands as c
from raftfs.server.state.reads.history import list_key_history
from tests.server.state.driver import Driver

DAY_MS = 86_400_000
HOME = "/home/alice"
FILE = f"{HOME}/f"


class Site:
    def __init__(self, driver: Driver) -> None:
        self.driver = driver
        self.do(c.MakeDirectory("/home"), c.SetHistoryPolicy("/home", c.HistoryPolicy()))

    def do(self, *commands: c.Command) -> None:
        for command in commands:
            result = self.driver.do(command)
            assert result.code < c.Code.NOT_FOUND, result

    def write(self, path: str, *contents: bytes) -> None:
        self.do(*(c.CommitFile(path, len(data), data, parents=True) for data in contents))

    def delete(self, path: str = HOME) -> None:
        self.do(c.Remove(path, "directory", recursive=True))

    def new_caller(self, prefix: str = HOME, role: str = "writer") -> Caller:
        self.driver.now_ms += 1
        grants = [c.Grant(role, prefix)]
        return Caller("alice", grants, 1, record=c.Token(1, "alice", grants, None, self.driver.now_ms, None, 0))

    def prune(self) -> None:
        for _ in range(2):  # the keeping jobs finish first
            self.driver.now_ms += 30 * DAY_MS
            while self.driver.do(c.Prune()).pruned:
                pass

    def seen_by(self, caller: Caller) -> set[bytes]:
        """Return what the caller can read in HOME, which must be the same by revision and through the history."""
        reader = self.driver.reader
        with reader.transaction():
            past = VisiblePast(reader, "reader", caller)
            page = reader.run_query(list_key_history, HOME, limit=100, shows=past.entry_filter)
            listed = {self.driver.read(one.stat.path, one.at) for one in page.entries if one.stat.path == FILE}
            read = set()
            for revision in range(reader.revision() + 1):
                if past.includes_revision(FILE, revision):
                    with suppress(AssertionError, Pruned):
                        read.add(self.driver.read(FILE, revision))
        assert listed == read
        return read


def open_site(directory: Path, version: int) -> Iterator[Site]:
    with Driver(directory / "state.db", lambda path: StateMachine(path, version=version)) as driver:
        yield Site(driver)


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    yield from open_site(tmp_path, FORMAT_VERSION)


@pytest.fixture
def old_site(tmp_path: Path) -> Iterator[Site]:
    yield from open_site(tmp_path, Since.NAME_OWNERSHIP - 1)


def deleted(site: Site) -> None:
    site.delete()


def deleted_entry_by_entry(site: Site) -> None:
    site.do(c.Remove(FILE, "file"), c.Remove(HOME, "directory"))


def renamed_away(site: Site) -> None:
    site.do(c.Rename(HOME, "/home/archive"))


def parent_renamed_away(site: Site) -> None:
    site.do(c.Rename("/home", "/archive"), c.MakeDirectory("/home"))


def recreated_in_one_transaction(site: Site) -> None:
    site.do(c.Transaction([], [c.Remove(HOME, "directory", recursive=True), c.MakeDirectory(HOME)]))


def older_directory_moved_in(site: Site) -> None:
    site.delete()
    site.do(c.Rename("/home/prepared", HOME))


def replaced_by_rename(site: Site) -> None:
    site.do(c.MakeDirectory("/home/next"), c.Rename("/home/next", HOME, replace=True))


def replaced_by_copy(site: Site) -> None:
    site.do(c.Copy("/home/prepared", HOME, replace=True))


def restored_from_trash(site: Site) -> None:
    site.delete()
    site.do(c.Undelete(HOME))


def restored_as_copy(site: Site) -> None:
    revision = site.driver.machine.revision
    site.do(c.MakeDirectory("/home/unrelated"))
    site.delete()
    site.do(c.Undelete(HOME, revision))


def restored_with_parent(site: Site) -> None:
    revision = site.driver.machine.revision
    site.do(c.MakeDirectory("/unrelated"))
    site.delete("/home")
    site.do(c.Undelete("/home", revision))


def renamed_back(site: Site) -> None:
    site.do(c.Rename(HOME, "/home/away"), c.Rename("/home/away", HOME))


def subdirectory_recreated(site: Site) -> None:
    site.do(c.MakeDirectory(f"{HOME}/d"), c.Remove(f"{HOME}/d", "directory"), c.MakeDirectory(f"{HOME}/d"))


Change = Callable[[Site], None]
ENDINGS = [deleted, deleted_entry_by_entry, renamed_away, parent_renamed_away, recreated_in_one_transaction]
CONTINUATIONS = [replaced_by_rename, replaced_by_copy, restored_from_trash, renamed_back, subdirectory_recreated]
OLD = {b"old 1", b"old 2"}
NEW = {b"new 1", b"new 2"}


def change_owner(site: Site, change: Change) -> Caller:
    site.do(c.MakeDirectory("/home/prepared"))
    site.write(FILE, b"old 1", b"old 2")
    change(site)
    site.write(FILE, b"new 1", b"new 2")
    return site.new_caller()


@pytest.mark.parametrize("change", [*ENDINGS, older_directory_moved_in])
def test_new_owner_sees_only_its_own_past(site: Site, change: Change) -> None:
    caller = change_owner(site, change)
    assert site.seen_by(caller) == NEW
    assert site.seen_by(site.new_caller("/home/al", "reader,wildcard")) == NEW
    assert site.seen_by(site.new_caller("/")) == OLD | NEW
    if change is not parent_renamed_away:
        assert site.seen_by(site.new_caller("/home")) == OLD | NEW
    site.prune()
    assert site.seen_by(caller) == NEW
    assert b"old 1" in site.seen_by(site.new_caller("/"))


@pytest.mark.parametrize("change", [*CONTINUATIONS, restored_as_copy, restored_with_parent])
def test_replaced_or_restored_directory_keeps_its_past(site: Site, change: Change) -> None:
    caller = change_owner(site, change)
    assert site.seen_by(caller) == OLD | NEW
    site.prune()
    assert site.seen_by(caller) == OLD | NEW


@pytest.mark.parametrize("change", [*ENDINGS, older_directory_moved_in, *CONTINUATIONS])
def test_data_of_the_previous_format(old_site: Site, change: Change) -> None:
    caller = change_owner(old_site, change)
    expected = OLD | NEW if change in CONTINUATIONS else NEW
    assert old_site.seen_by(caller) == expected
    old_site.do(c.SwitchFormat(version=FORMAT_VERSION, expected=Since.NAME_OWNERSHIP - 1))
    assert old_site.seen_by(caller) == expected
    if change in ENDINGS:
        old_site.prune()
        assert old_site.seen_by(caller) == NEW


def test_owner_in_between_stays_hidden(site: Site) -> None:
    site.write(FILE, b"old 1", b"old 2")
    revision = site.driver.machine.revision
    site.delete()
    site.write(FILE, b"stranger 1", b"stranger 2")
    site.delete()
    site.do(c.Undelete(HOME, revision))
    caller = site.new_caller()
    assert site.seen_by(caller) == OLD
    site.prune()
    assert site.seen_by(caller) <= OLD


def test_missing_directory_belongs_to_its_own_credentials(site: Site) -> None:
    owner = site.new_caller()
    site.write(FILE, b"old 1", b"old 2")
    site.delete()
    newcomer = site.new_caller()
    assert (site.seen_by(owner), site.seen_by(newcomer)) == (OLD, set())
    require_own_past(c.Undelete(HOME), owner, site.driver.reader)
    with pytest.raises(NotFound):
        require_own_past(c.Undelete(HOME), newcomer, site.driver.reader)
    site.write(FILE, b"new 1", b"new 2")
    assert (site.seen_by(owner), site.seen_by(newcomer)) == (NEW, NEW)


def test_emptied_prefix_keeps_its_past_for_its_credentials(site: Site) -> None:
    owner = site.new_caller()
    for data in sorted(OLD):
        site.write(FILE, data)
        site.do(c.DeleteKeys([c.KeyDeletion(FILE)]))
    site.write(FILE, b"new 1", b"new 2")
    assert site.seen_by(owner) == OLD | NEW
    site.prune()
    assert site.seen_by(owner) == OLD | NEW


def test_grant_for_a_file_has_the_past_of_its_directory(site: Site) -> None:
    site.write(FILE, b"old 1")
    site.delete()
    site.write(FILE, b"new 1")
    site.do(c.Remove(FILE, "file"))
    site.write(FILE, b"new 2")
    assert site.seen_by(site.new_caller(FILE)) == NEW


def test_snapshot_outlasts_the_names_in_the_history(site: Site) -> None:
    site.write(FILE, b"old 1")
    site.do(c.SnapshotCreate("old"))
    site.delete()
    site.write(FILE, b"new 1", b"new 2")
    site.prune()
    assert site.seen_by(site.new_caller()) == NEW


def test_pruned_file_is_not_restored_from_its_kept_version(site: Site) -> None:
    site.write(FILE, b"old 1")
    site.delete()
    site.do(c.MakeDirectory(HOME))
    site.prune()
    with pytest.raises(NotFound):
        require_own_past(c.Undelete(FILE), site.new_caller(), site.driver.reader)
    site.do(c.Undelete(FILE))
    assert site.driver.read(FILE) == b"old 1"


def test_deleting_a_version_reinstates_none_of_an_earlier_owner(site: Site) -> None:
    site.write(FILE, b"old 1")
    renewal = [c.Remove(HOME, "directory", recursive=True), c.CommitFile(FILE, 3, b"new", parents=True)]
    site.do(c.Transaction([], renewal))
    forget = c.Forget(FILE, [site.driver.stat(FILE).revision])
    reader = site.driver.reader

    def confine(caller: Caller) -> c.Forget:
        return reader.run_query(_confine_to_visible_past, VisiblePast(reader, "delete-versions", caller), forget)

    with pytest.raises(Forbidden, match="earlier directory"):
        confine(site.new_caller())
    assert confine(site.new_caller("/home")) == forget
