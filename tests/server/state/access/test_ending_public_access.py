"""Moves, deletions and restores end public access, and nothing but a request to publish brings it back."""

from functools import partial

import pytest

from raftfs.server.state import StateMachine
from raftfs.server.state.commands import (
    BucketPolicy,
    Code,
    CommitFile,
    Copy,
    Envelope,
    Forget,
    ImportDirectory,
    MakeDirectory,
    Remove,
    Rename,
    SetBucketPolicy,
    SetMetadata,
    SetPublic,
    ShareCreate,
    SwitchFormat,
    Transaction,
    Undelete,
    encode,
)
from raftfs.server.state.reads.access import is_share_valid, read_shares
from raftfs.server.state.reads.entries import open_version
from raftfs.server.state.reads.listings import list_key_page, without_ended_flags
from tests.server.state.driver import Driver
from tests.server.state.versioning.support import must, versioned_bucket

FILE = "/b/d/f"


@pytest.fixture
def old_driver(tmp_path):
    """A store in the last format in which shares outlast their bucket, and flags return."""
    with Driver(tmp_path / "old.db", partial(StateMachine, version=9)) as driver:
        yield driver


def upgrade(driver):
    (result,) = driver.apply_entry(encode(Envelope(SwitchFormat(9, 10), driver.now_ms, format=0)))
    assert result.code is Code.OK


def is_public(driver, path, revision=None):
    """Return the flag, on which every kind of read must agree."""
    parent = path.rpartition("/")[0] or "/"
    keys = driver.reader.run_query(list_key_page, parent, limit=100, recursive=False, revision=revision).with_stats()
    stats = [
        driver.stat(path, revision),
        *(one for one in driver.all_entries("/", recursive=True, revision=revision) if one.path == path),
        *(one for one in driver.reader.run_query(without_ended_flags, keys).entries if one.path == path),
    ]
    assert len(stats) == 3
    if not stats[0].is_directory:
        stats.append(driver.reader.run_query(open_version, path, revision).stat)
    (flag,) = {stat.is_public for stat in stats}
    return flag


def shared_paths(driver):
    return sorted(share.path for share in driver.reader.run_query(read_shares, driver.now_ms))


def active_paths(driver):
    shares = driver.reader.run_query(read_shares, driver.now_ms)
    return sorted(one.path for one in shares if driver.reader.run_query(is_share_valid, one, driver.now_ms))


def away_and_back(path):
    return {
        "move": [Rename(path, "/away"), Rename("/away", path)],
        "transaction": [Transaction([], [Rename(path, "/away"), Rename("/away", path)])],
        "trash": [Remove(path, recursive=True), Undelete(path)],
    }


@pytest.mark.parametrize("way", away_and_back(""))
@pytest.mark.parametrize("path", [FILE, "/b/d", "/b"])
def test_a_flag_does_not_return_with_its_path(driver, path, way):
    published = driver.put(FILE, b"1", parents=True, public=True).revision
    for command in away_and_back(path)[way]:
        result = must(driver, command)
    assert not (result.stat and result.stat.is_public)
    assert not is_public(driver, FILE)
    assert is_public(driver, FILE, published)

    assert not must(driver, SetMetadata(FILE, {"k": "v"})).stat.is_public
    assert not is_public(driver, FILE)


@pytest.mark.parametrize("path", [FILE, "/b/d"])
def test_an_ended_flag_can_be_set_again(driver, path):
    driver.put(FILE, b"1", parents=True)
    must(driver, SetPublic(path, True))
    for command in away_and_back("/b")["move"]:
        must(driver, command)
    assert must(driver, SetPublic(path, True)).stat.is_public
    must(driver, SetMetadata(path, {"k": "v"}))
    assert is_public(driver, path)


def test_an_import_sets_the_ended_flag_of_a_directory_again(driver):
    command = ImportDirectory("/b/d", created_ms=1, modified_ms=1, metadata={"k": "v"}, public=True)
    must(driver, command)
    for step in away_and_back("/b")["move"]:
        must(driver, step)
    assert not is_public(driver, "/b/d")
    must(driver, command)
    assert is_public(driver, "/b/d")


@pytest.mark.parametrize("path", [FILE, "/b"])
def test_a_restore_keeps_only_the_flags_of_unchanged_files(driver, path):
    driver.put(FILE, b"1", parents=True, public=True)
    driver.put("/b/d/overwritten", b"1", public=True)
    driver.put("/b/d/revoked", b"1", public=True)
    then = must(driver, SetPublic("/b/d", True)).revision
    driver.put("/b/d/overwritten", b"2", public=True)
    must(driver, SetPublic("/b/d/revoked", False))
    must(driver, SetPublic("/b/d", False))

    for restored in [path] if path == "/b" else [path, "/b/d/overwritten", "/b/d/revoked"]:
        must(driver, Undelete(restored, then, replace=True))
    assert driver.read("/b/d/overwritten") == b"1"
    assert [one.path for one in driver.all_entries("/", recursive=True) if one.is_public] == [FILE]
    for command in away_and_back("/b")["move"]:
        must(driver, command)
    assert not is_public(driver, FILE)


def test_a_version_that_becomes_current_again_is_private(driver):
    versioned_bucket(driver)
    driver.put("/b/a", b"1", public=True)
    newer = driver.put("/b/a", b"2").stat.version_id
    must(driver, Forget("/b/a", [], version_ids=[newer]))
    assert driver.read("/b/a") == b"1"
    assert not is_public(driver, "/b/a")


def test_a_flag_from_an_earlier_format_stays_until_the_next_move(old_driver):
    old_driver.put(FILE, b"1", parents=True, public=True)
    for command in away_and_back("/b")["trash"]:
        must(old_driver, command)
    upgrade(old_driver)
    assert is_public(old_driver, FILE)
    for command in away_and_back("/b")["move"]:
        must(old_driver, command)
    assert not is_public(old_driver, FILE)


def share_everything(driver):
    for bucket in ("/b", "/b-", "/b0"):
        driver.put(f"{bucket}/d/f", b"1", parents=True)
        must(driver, ShareCreate(f"acl{len(shared_paths(driver))}", bucket))
    must(driver, ShareCreate("below", "/b/d"))
    must(driver, ShareCreate("link", FILE, b"d" * 32))
    must(driver, SetBucketPolicy("policy", "/b", BucketPolicy("{}", ["*"], [])))


@pytest.mark.parametrize("command", [Remove("/b", recursive=True), Rename("/b", "/c"), Rename("/b", "/b0/b")])
def test_shares_end_with_their_bucket(driver, command):
    share_everything(driver)
    must(driver, command)
    assert shared_paths(driver) == ["/b-", "/b0"]


def test_shares_survive_a_rejected_transaction(driver):
    share_everything(driver)
    before = shared_paths(driver)
    assert driver.do(Transaction([], [Remove("/b", recursive=True), Remove("/missing")])).code is Code.NOT_FOUND
    assert shared_paths(driver) == before


@pytest.mark.parametrize(
    "command",
    [
        Rename("/other", "/b", replace=True),
        Copy("/other", "/b", replace=True),
        Undelete("/b", 1, replace=True),
        MakeDirectory("/b", exist_ok=True),
    ],
)
def test_shares_stay_while_their_paths_do(driver, command):
    share_everything(driver)
    driver.put("/other/d/f", b"2", parents=True)
    before = shared_paths(driver)
    must(driver, command)
    assert shared_paths(driver) == before


@pytest.mark.parametrize(
    "command",
    [
        MakeDirectory("/b"),
        MakeDirectory("/b/d", parents=True),
        CommitFile(FILE, 1, data=b"2", parents=True),
        Rename("/other", "/b"),
        Copy("/other", "/b"),
        Undelete("/b"),
        ImportDirectory("/b", created_ms=1, modified_ms=1, metadata={}),
    ],
)
def test_a_new_bucket_ends_the_shares_that_an_earlier_format_left(old_driver, command):
    share_everything(old_driver)
    must(old_driver, MakeDirectory("/other"))
    must(old_driver, Remove("/b", recursive=True))
    upgrade(old_driver)
    assert FILE in shared_paths(old_driver)
    must(old_driver, command)
    assert shared_paths(old_driver) == ["/b-", "/b0"]


def test_the_share_of_a_file_does_not_apply_to_a_directory(old_driver):
    for name in ("old", "new"):
        old_driver.put(f"/b/{name}", b"1", parents=True)
    must(old_driver, ShareCreate("old", "/b/old", b"d" * 32))
    upgrade(old_driver)
    must(old_driver, ShareCreate("new", "/b/new"))

    for name in ("old", "new"):
        must(old_driver, Remove(f"/b/{name}"))
        old_driver.put(f"/b/{name}", b"2")
    assert active_paths(old_driver) == ["/b/new", "/b/old"]
    for name in ("old", "new"):
        must(old_driver, Remove(f"/b/{name}"))
        must(old_driver, MakeDirectory(f"/b/{name}"))
    assert active_paths(old_driver) == []
    assert shared_paths(old_driver) == ["/b/new", "/b/old"], "they can still be revoked"
    must(old_driver, ShareCreate("new", "/b/new"))
    assert active_paths(old_driver) == ["/b/new"]


def test_a_private_write_is_rejected_only_by_the_share_of_its_own_path(driver):
    driver.put(FILE, b"1", parents=True)
    must(driver, ShareCreate("acl", "/b"))
    must(driver, CommitFile(FILE, 1, data=b"2", private=True))
    must(driver, ShareCreate("own", FILE))
    driver.assert_rejected(CommitFile(FILE, 1, data=b"3", private=True), Code.PRECONDITION_FAILED)
