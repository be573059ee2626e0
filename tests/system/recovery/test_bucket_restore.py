"""A bucket that a running cluster lacks comes back complete, and a single version can be read from a backup."""

import json
import random
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path
from threading import Event

import pytest
from blake3 import blake3

from raftfs import Client, LifecycleRule, errors
from raftfs.copying import backup
from raftfs.copying.backup.archive.store import object_path
from raftfs.models.buckets import HistoryPolicy
from tests.system.recovery import programs
from tests.system.recovery.exclusions import AFTER_BUCKET_RESTORE, UNDER_ANOTHER_NAME
from tests.system.recovery.procedures import Operator
from tests.system.recovery.s3_applications import BUCKETS, ODD_KEY, VersionedApplication
from tests.system.recovery.s3_recording import record_buckets
from tests.system.recovery.store import Store, run_store
from tests.system.upgrades.recorded_data import CONTENTS, archive_path

LARGE = random.Random(1).randbytes(100_000)


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Store]:
    yield from run_store(tmp_path_factory.mktemp("store"))


@pytest.fixture(scope="module")
def other(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Store]:
    yield from run_store(tmp_path_factory.mktemp("other"))


def write_until(done: Event, root: Client) -> int:
    count = 0
    while not done.wait(0.1):
        count += 1
        root.write("/busy/counter", str(count).encode(), parents=True)
    return count


def test_buckets_come_back_complete(store: Store, other: Store, operator: Operator, subtests: pytest.Subtests) -> None:
    application = VersionedApplication(store.url, store.key, store.key)
    application.first_round()
    erased = application.stored["signed 1"]
    operator.create_backup(store.cluster).run()
    application.second_round()
    store.root.admin.quotas.set("/documents", files_max=1)  # already exceeded
    store.root.admin.history_policies.set("/documents/drafts", HistoryPolicy(versions=7))
    operator.create_backup(store.cluster).run()
    recorded = record_buckets(store.url, store.key, BUCKETS)
    stored = list(application.stored.values())

    with subtests.test("in another cluster that is in use"), ExitStack() as stack:
        done = Event()
        writes = stack.enter_context(ThreadPoolExecutor(1)).submit(write_until, done, other.root)
        stack.callback(done.set)
        restored = operator.restore_buckets(other.cluster, BUCKETS).attempt()
        done.set()
        assert str(writes.result()).encode() == other.root.read("/busy/counter")
        assert restored.returncode == 0, restored.stderr
        assert "not restored" not in restored.stderr
        assert [(one.path, one.paused) for one in other.root.admin.lifecycle.list()] == [("/documents", True)]
        assert other.root.buckets.show("documents") == store.root.buckets.show("documents").model_copy(
            update={"revision": other.root.buckets.show("documents").revision}
        )
        assert other.root.admin.history_policies.show("/documents/drafts").policy == HistoryPolicy(versions=7)
        other.root.admin.lifecycle.resume("/documents")
        recorded.assert_same(record_buckets(other.url, other.key, BUCKETS), AFTER_BUCKET_RESTORE)
        other.assert_reads(stored)

    with subtests.test("under other names"):
        for bucket in BUCKETS:
            store.restore(operator.backups, f"/{bucket}", to=f"/{bucket}-again", object_lock=True)
        store.root.admin.lifecycle.resume("/documents-again")
        recorded.assert_same(record_buckets(store.url, store.key, BUCKETS, "-again"), UNDER_ANOTHER_NAME)
        store.assert_reads([one for one in stored if one.bucket == "documents"], "documents-again")

    with subtests.test("where they were deleted"):
        store.root.admin.quotas.set("/documents")
        store.put("documents", "contract-1", b"after the backup")
        store.put("documents", "new", b"after the backup")
        store.root.buckets.delete("documents", force=True)
        store.root.buckets.delete("paused", force=True)
        store.root.remove("/assets", recursive=True)  # leaves its policy
        operator.restore_buckets(store.cluster, ["documents", "paused", "assets"]).run()
        store.root.admin.lifecycle.resume("/documents")
        recorded.assert_same(record_buckets(store.url, store.key, BUCKETS), AFTER_BUCKET_RESTORE)
        store.assert_reads(stored)

    # Only the first backup has this version.
    first = backup.list_backups(operator.backups)[0].name
    listed = json.loads(operator.list_versions(f"/documents/{erased.key}", "--backup", first, "--json").run())
    assert [one["is_marker"] for one in listed["versions"]] == [False, False, True, False, False]
    assert listed["versions"][1]["version_id"] == erased.version_id
    odd = application.stored["odd 1"]
    assert odd.version_id in operator.list_versions(f"/documents/{ODD_KEY}").run()
    for version in (erased, application.stored["video 1"]):
        command = operator.read_version(f"/documents/{version.key}", version.version_id)
        environment = programs.environment(command.home, {})
        assert subprocess.check_output(["raftfs", *command.arguments], env=environment) == version.data
    store.restore(operator.backups, "/documents", to="/documents-earlier", name=first)
    store.assert_reads([erased, odd], "documents-earlier")


def test_versions_that_the_name_still_has_stay(store: Store, tmp_path: Path) -> None:
    saved = store.versioned_bucket("renamed", b"first", LARGE)
    store.back_up(tmp_path / "b")
    later = store.put("renamed", "key", b"later")
    store.root.rename("/renamed", "/renamed-away")

    # The only intact copy of this version is the cluster's.
    chunk = tmp_path / "b" / object_path(blake3(LARGE).hexdigest())
    intact = chunk.read_bytes()
    chunk.write_bytes(intact[::-1])
    with pytest.raises(errors.CorruptData, match="/renamed/key"):
        store.restore(tmp_path / "b", "/renamed")
    store.assert_reads(saved)

    chunk.write_bytes(intact)
    assert "that the backup lacks" in store.restore(tmp_path / "b", "/renamed").notes[-1]
    assert store.root.read("/renamed/key") == LARGE
    assert store.root.read("/renamed-away/key") == b"later"
    store.assert_reads([*saved, later])


def test_versions_of_the_deleted_bucket_do_not_displace_restored_ones(store: Store, tmp_path: Path) -> None:
    with store.root.transaction() as tx:
        tx.mkdir("/aged")
        tx.revision_floor = store.root.revision() + 100_000  # in a young cluster, the writer itself leaves enough room
    saved = store.versioned_bucket("limited", *(bytes([number]) for number in range(12)))
    store.root.admin.history_policies.set("/limited", HistoryPolicy(versions=12))
    store.back_up(tmp_path / "b")
    store.root.buckets.delete("limited", force=True)
    assert store.restore(tmp_path / "b", "/limited").versions == 11
    store.assert_reads([*saved, store.put("limited", "key", b"afterwards")])


def test_unfinished_restore_keeps_what_an_application_wrote(store: Store, other: Store, tmp_path: Path) -> None:
    saved = store.versioned_bucket("resumed", b"first", b"second")
    data = LARGE[::-1]
    saved.append(store.put("resumed", "large", data))
    name = store.back_up(tmp_path / "b")
    chunk = tmp_path / "b" / object_path(blake3(data).hexdigest())
    chunk.rename(tmp_path / "lost")
    with pytest.raises(errors.NotFound, match="/resumed/large"):
        other.restore(tmp_path / "b", "/resumed")
    (tmp_path / "lost").rename(chunk)
    newer = [other.put("resumed", key, b"newer") for key in ("key", "large")]

    store.put("resumed", "key", b"third")
    store.back_up(tmp_path / "b")
    with pytest.raises(errors.Conflict, match=f"finish it with --backup {name}"):
        other.restore(tmp_path / "b", "/resumed")
    with pytest.raises(errors.Conflict, match=r"/resumed/key; /resumed/large\. .* --skip"):
        other.restore(tmp_path / "b", "/resumed", name=name)
    assert other.restore(tmp_path / "b", "/resumed", name=name, existing="skip").skipped == 2
    assert "unfinished-restore" not in other.root.stat("/resumed").metadata
    assert other.root.read("/resumed/key") == other.root.read("/resumed/large") == b"newer"
    other.assert_reads([*saved, *newer])


def test_backup_of_an_unfinished_bucket_names_the_complete_one(store: Store, tmp_path: Path) -> None:
    saved = store.versioned_bucket("partial", b"first")
    store.root.set_metadata("/partial", {"unfinished-restore": "20260101T000000Z-r1 /partial"})
    store.back_up(tmp_path / "b")
    assert "--backup 20260101T000000Z-r1" in store.restore(tmp_path / "b", "/partial", to="/partial-again").notes[0]
    store.assert_reads(saved, "partial-again")


@pytest.mark.parametrize("release", ["0.2.0", "0.3.0"])
def test_buckets_are_restored_from_backups_of_earlier_releases(release: str, other: Store, tmp_path: Path) -> None:
    subprocess.run(["tar", "-x", "--no-same-owner", "-f", archive_path(release), "-C", tmp_path], check=True)
    facts = json.loads((tmp_path / "facts.json").read_text())
    locked = f"locked-{release}"
    other.restore(tmp_path / "backup", "/locked", to=f"/{locked}")
    with closing(backup.open_source(tmp_path / "backup")) as source:
        (version,) = backup.list_versions(source, "/locked/compliance")
    found = other.s3.get_object(Bucket=locked, Key="compliance", VersionId=version.version_id)
    assert version.version_id != "null"
    assert (found["ObjectLockMode"], found["Body"].read()) == ("COMPLIANCE", CONTENTS["/locked/compliance"])
    if "format_6" in facts:
        done = other.restore(tmp_path / "backup", "/versioned", to="/recorded")
        assert "arn:aws:s3:::recorded/inbox/*" in "".join(done.notes)
        oldest = facts["format_6"]["versions"][-1]["version_id"]
        assert other.s3.get_object(Bucket="recorded", Key="file", VersionId=oldest)["Body"].read() == b"version 0"


def test_restore_of_a_part_publishes_nothing(store: Store, other: Store, tmp_path: Path) -> None:
    store.versioned_bucket("site")
    saved = [store.put("site", "acl", data, ACL="public-read") for data in (b"old", b"new")]
    saved += [store.put("site", key, b"data") for key in ("shared/key", "allowed/key")]
    store.root.shares.create("/site/shared", public=True, listing=False)
    allow = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::site/allowed/*"}
    store.s3.put_bucket_policy(Bucket="site", Policy=json.dumps({"Version": "2012-10-17", "Statement": [allow]}))
    keys = ["acl", f"acl?versionId={saved[0].version_id}", "shared/key", "allowed/key"]
    assert {store.anonymous_status(f"/site/{version.key}") for version in saved} == {200}
    store.back_up(tmp_path / "b")

    other.root.shares.create("/", public=True)
    with pytest.raises(errors.Conflict, match="would publish restored files") as rejected:
        other.restore(tmp_path / "b", "/site")
    assert not other.root.exists("/site")
    other.root.shares.delete(rejected.value.detail.split("`")[1].removeprefix("raftfs share delete "))

    for cluster, target in [(other, "site"), (store, "site-old"), (other, "site/files")]:
        notes = cluster.restore(tmp_path / "b", "/site", to=f"/{target}").notes
        assert {cluster.anonymous_status(f"/{target}/{key}") for key in keys} == {403}
        listed = "\n".join(note for note in notes if note.startswith("left private: "))
        assert f"`raftfs share create /{target}/shared --public --no-listing`" in listed
        assert f"arn:aws:s3:::{target}/allowed/*" in listed
        assert f"1 path (/{target}/acl)" in listed
    other.assert_reads(saved)

    # The cluster still has the share and the policy, but they do not apply to the copy.
    assert "left private" not in "".join(store.restore(tmp_path / "b", "/site/shared/key").notes)
    notes = store.restore(tmp_path / "b", "/site/shared/key", to="/site-old/copy").notes
    assert "left private: /site-old/copy, to which the public share of /site/shared applied" in notes


def test_the_clusters_rules_and_policies_delete_nothing(store: Store, tmp_path: Path) -> None:
    saved = store.versioned_bucket("expired", b"first", b"second")
    store.root.admin.history_policies.set("/expired", HistoryPolicy(versions=1))
    store.back_up(tmp_path / "b")
    store.root.admin.history_policies.set("/expired", HistoryPolicy())
    store.root.rename("/expired", "/expired-away")
    with pytest.raises(errors.Conflict, match="history policy for /expired could delete"):
        store.restore(tmp_path / "b", "/expired")

    store.root.admin.lifecycle.set("/", [LifecycleRule(id="all", prefix="due/", expire_at_ms=0)])
    try:
        with pytest.raises(errors.Conflict, match="lifecycle pause /"):
            store.restore(tmp_path / "b", "/expired", to="/due")
        store.root.admin.lifecycle.pause("/")
        store.restore(tmp_path / "b", "/expired", to="/due")
    finally:
        store.root.admin.lifecycle.set("/", [])
    store.assert_reads(saved, "due")


def test_other_restores_say_how_to_get_everything(store: Store, tmp_path: Path) -> None:
    saved = store.versioned_bucket("present", b"first", b"second")
    store.back_up(tmp_path / "b")
    writer = store.root.admin.tokens.create("writer", ["writer:/"])
    for reason, options in [("/present exists", {}), ("requires admin:/", {"to": "/written", "token": writer})]:
        done = store.restore(tmp_path / "b", "/present", **options)
        assert "1 old version" in "".join(done.notes)
        assert reason in done.notes[-1]
        assert "`--path /present --to /NEW-NAME`" in done.notes[-1]
    assert store.root.read("/written/key") == b"second"
    assert store.restore(tmp_path / "b", "/present", to="/new-name").notes == ()
    store.assert_reads(saved, "new-name")


def test_single_versions_are_read_without_a_cluster(store: Store, tmp_path: Path) -> None:
    (deleted,) = store.versioned_bucket("single", b"deleted")
    marker = store.s3.delete_object(Bucket="single", Key="key")["VersionId"]
    store.root.buckets.create("unversioned")
    store.root.admin.history_policies.set("/unversioned", HistoryPolicy(versions=5))
    for data in (b"old", b"new"):
        store.put("unversioned", "key", data)
    store.back_up(tmp_path / "b")

    with closing(backup.open_source(tmp_path / "b")) as source:
        listed = backup.list_versions(source, "/unversioned")
        assert [b"".join(backup.read_version(source, one.path, one.version_id)) for one in listed] == [b"new", b"old"]
        assert b"".join(backup.read_version(source, "/unversioned/key")) == b"new"
        for version_id, message in [(None, "no current file"), (marker, "delete marker"), ("typo", "no version")]:
            with pytest.raises(errors.NotFound, match=message):
                backup.read_version(source, "/single/key", version_id)
        with pytest.raises(errors.NotFound, match="no files or versions at /singel"):
            backup.list_versions(source, "/singel")
        data = b"".join(backup.read_version(source, "/single/key", deleted.version_id))
    assert data == store.s3.get_object(**deleted.address)["Body"].read()
