"""What a version's record says: its ID, its file's identity, and whether it is public."""

from raftfs.server.state import StateMachine
from raftfs.server.state.commands import (
    Append,
    Author,
    Code,
    CommitFile,
    Copy,
    Forget,
    MakeDirectory,
    Remove,
    Rename,
    SetMetadata,
    SetPublic,
    SwitchFormat,
    Transaction,
    Undelete,
)
from raftfs.server.state.version_tables.history_policies import find_history_policy
from tests.server.state.driver import Driver
from tests.server.state.versioning.support import listed_ids, must, prune, read_version, versioned_bucket, versioning


def write(path, data):
    return CommitFile(path, len(data), data=data)


def test_id_belongs_to_the_data(driver):
    versioned_bucket(driver)
    first = driver.put("/b/a", b"1").stat.version_id
    assert must(driver, SetMetadata("/b/a", {"k": "v"})).stat.version_id == first
    assert must(driver, Rename("/b/a", "/b/c")).stat.version_id == first
    others = [must(driver, command).stat.version_id for command in (Copy("/b/c", "/b/d"), Append("/b/c", 1, b"2"))]
    assert len({first, *others}) == 3
    assert driver.put("/outside").stat.version_id == ""


def test_cluster_that_repeats_a_revision_does_not_repeat_its_id(tmp_path):
    found = []
    for name, delay_ms in (("lost", 0), ("restored", 1)):
        with Driver(tmp_path / name) as driver:
            versioned_bucket(driver)
            driver.now_ms += delay_ms
            found.append(driver.put("/b/a").stat)
    assert found[0].revision == found[1].revision
    assert found[0].version_id != found[1].version_id


def test_ids_from_format_5_and_from_old_gateways_keep_working(tmp_path):
    with Driver(tmp_path / "state.db", lambda path: StateMachine(path, version=5)) as driver:
        driver.put("/b/a", b"null", parents=True)
        must(driver, SetMetadata("/b", {"s3:versioning": "Enabled", "s3:versioned": "1"}))
        expected = {"null": b"null", str(driver.put("/b/a", b"old").revision): b"old"}
        expected[str(must(driver, Remove("/b/a")).revision)] = "marker"
        must(driver, SwitchFormat(5, 6))
        new = driver.put("/b/a", b"new")
        marker = must(driver, Remove("/b/a"))
        expected |= {new.stat.version_id: b"new", marker.marker_id: "marker"}
        assert listed_ids(driver, "/b/a") == list(reversed(expected))
        expected |= {str(new.revision): b"new", str(marker.revision): "marker"}
        assert {each: read_version(driver, "/b/a", each) for each in expected} == expected
        assert driver.reader.run_query(find_history_policy, "/b") is None


def test_administrator_supplies_ids(driver):
    versioned_bucket(driver)
    must(driver, Transaction([], [write("/b/a", b"1")], version_ids=["7"], revision_floor=1000))
    done = must(driver, Transaction([], [Remove("/b/a")], version_ids=["gone+/="]))
    assert (done.revision, done.operations[0].version_id) == (1002, "gone+/=")
    prune(driver)
    assert listed_ids(driver, "/b/a") == ["gone+/=", "7"]
    assert read_version(driver, "/b/a", "7") == b"1"
    for ids, code in ((["7"], Code.ALREADY_EXISTS), (["a b"], Code.INVALID), (["8", "9"], Code.INVALID)):
        driver.assert_rejected(Transaction([], [write("/b/a", b"2")], version_ids=ids), code)


def test_long_ids_are_accepted_after_the_switch(tmp_path):
    def write_with_id(length):
        return Transaction([], [write("/b/a", b"1")], version_ids=["x" * length])

    with Driver(tmp_path / "state.db", lambda path: StateMachine(path, version=10)) as driver:
        versioned_bucket(driver)
        must(driver, write_with_id(64))
        driver.assert_rejected(write_with_id(65), Code.INVALID)
        must(driver, SwitchFormat(10, 11))
        must(driver, write_with_id(1024))
        driver.assert_rejected(write_with_id(1025), Code.INVALID)
        assert listed_ids(driver, "/b/a") == ["x" * 1024, "x" * 64]
        assert read_version(driver, "/b/a", "x" * 1024) == b"1"


def test_revision_of_a_restored_version_is_no_id(driver):
    versioned_bucket(driver)
    done = must(driver, Transaction([], [write("/b/a", b"1")], authors=[Author("token", "app")]))
    assert read_version(driver, "/b/a", done.operations[0].version_id) == b"1"
    assert read_version(driver, "/b/a", str(done.revision)) is None


def test_deleting_null_spares_the_versions_with_ids(driver):
    driver.put("/b/a", b"before", parents=True)
    versioned_bucket(driver)
    kept = driver.put("/b/a", b"kept").stat.version_id
    must(driver, versioning("Suspended"))
    driver.put("/b/a", b"suspended")
    assert read_version(driver, "/b/a", "null") == b"suspended"
    must(driver, Forget("/b/a", [], version_ids=["null", "unknown"]))
    assert listed_ids(driver, "/b/a") == [kept]
    assert driver.read("/b/a") == b"kept"


def test_file_keeps_its_identity_until_it_is_replaced(driver):
    first = driver.put("/a", b"1").stat.file_id
    changes = [Append("/a", 1, b"2"), SetMetadata("/a", {"k": "v"}), CommitFile("/a", 0, b"", in_place=True)]
    for command in (*changes, Rename("/a", "/b")):
        assert must(driver, command).stat.file_id == first
    replaced = [must(driver, command).stat.file_id for command in (Copy("/b", "/c"), write("/b", b"3"))]
    assert len({first, *replaced}) == 3


def test_mounts_of_earlier_releases_keep_the_identity(driver):
    ids = [driver.put("/a", metadata={"inode": mark}).stat.file_id for mark in ("1", "1", "2")]
    assert ids[0] == ids[1] != ids[2]


def test_only_the_published_version_is_public_and_only_at_its_path(driver):
    published = driver.put("/d/a", b"1", parents=True, public=True)
    assert must(driver, SetMetadata("/d/a", {"k": "v"})).stat.is_public
    assert not must(driver, Copy("/d/a", "/d/copy")).stat.is_public
    assert not must(driver, Append("/d/a", 1, b"2")).stat.is_public
    assert not must(driver, Undelete("/d/a", published.revision, replace=True)).stat.is_public
    assert must(driver, SetPublic("/d/a", True)).stat.is_public
    must(driver, Rename("/d", "/private"))
    assert not driver.stat("/private/a").is_public
    assert must(driver, SetPublic("/private/a", True)).stat.is_public
    assert not must(driver, SetPublic("/private/a", False)).stat.is_public


def test_old_version_that_was_made_private_returns_private(driver):
    versioned_bucket(driver)
    old = driver.put("/b/a", b"1", public=True).stat.version_id
    new = driver.put("/b/a", b"2").stat.version_id
    driver.assert_rejected(SetPublic("/b/a", True, version_id=old), Code.INVALID)
    must(driver, SetPublic("/b/a", False, version_id=old))
    must(driver, Forget("/b/a", [], version_ids=[new]))
    assert (driver.read("/b/a"), driver.stat("/b/a").is_public) == (b"1", False)


def test_setting_the_same_mtime_again_undoes_a_change_of_names(driver):
    must(driver, MakeDirectory("/d"))
    must(driver, SetMetadata("/d", {"mtime": "1"}))
    added = driver.put("/d/a")
    driver.put("/d/a", b"overwritten")
    assert driver.stat("/d").names_changed_ms == added.stat.modified_ms
    must(driver, SetMetadata("/d", {"mtime": "1"}))
    assert (driver.stat("/d").names_changed_ms, driver.stat("/d").metadata) == (0, {"mtime": "1"})
