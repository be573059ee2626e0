"""A restore publishes nothing that was private, not even while it is unfinished."""

import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from raftfs import errors
from raftfs.client import Progress
from raftfs.copying import backup
from tests.system.recovery.store import Store, run_store

IGNORE_ACLS = {"ignore_public_acls": True}


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A backup in which ``/open/public`` is the only file that anyone can read. In its snapshot, all files were."""
    directory = tmp_path_factory.mktemp("source")
    for store in run_store(directory):
        for bucket in ("blocked", "open"):
            store.root.buckets.create(bucket)
        for path in ("blocked/folder/", "blocked/key", "open/public", "open/revoked"):
            store.put(*path.split("/", 1), b"", ACL="public-read")
        store.root.snapshots.create("before")
        store.root.buckets.set("blocked", public_access_block=IGNORE_ACLS)
        store.root.shares.set_public("/open/revoked", False)
        store.back_up(directory / "backup")
    return directory / "backup"


@pytest.fixture
def target(tmp_path: Path) -> Iterator[Store]:
    yield from run_store(tmp_path)


def restore_all(target: Store, directory: Path, **options: Any) -> None:
    with closing(backup.open_source(directory)) as source:
        target._run(lambda fs: backup.restore(fs, source, **options))


def list_readable(target: Store) -> list[str]:
    paths = ("/blocked/folder/", "/blocked/key", "/open/public", "/open/revoked")
    return [path for path in paths if target.anonymous_status(path) == 200]


def list_flagged_without_block(target: Store, first: int) -> set[str]:
    """Return the paths that were public at any revision of the restore."""
    found = set()
    with target.root.watch("/", since=first) as events:
        last = target.root.revision()
        for event in events:
            for path in ("/blocked/folder", "/blocked/key", "/open/public", "/open/revoked"):
                try:
                    is_flagged = target.root.stat(path, at=event.revision).public
                except errors.NotFound:
                    continue
                settings = target.root.stat(path.rpartition("/")[0], at=event.revision).metadata
                if is_flagged and "s3:public-access-block" not in settings:
                    found.add(path)
            if event.revision >= last:
                break
    return found


def test_cluster_restore_never_publishes_what_a_snapshot_had_public(target: Store, directory: Path) -> None:
    first = target.root.revision()
    restore_all(target, directory)
    assert list_readable(target) == ["/open/public"]
    assert list_flagged_without_block(target, first) == {"/open/public"}
    target.root.buckets.set("blocked", public_access_block=None)
    assert list_readable(target) == ["/blocked/folder/", "/blocked/key", "/open/public"]


def test_cluster_restore_writes_denials_before_acls(target: Store, tmp_path: Path) -> None:
    statement = {"Principal": "*", "Action": "s3:GetObject"}
    statements = [
        statement | {"Effect": "Allow", "Resource": "arn:aws:s3:::site/allowed"},
        statement | {"Effect": "Deny", "Resource": "arn:aws:s3:::site/denied"},
    ]
    for source in run_store(tmp_path / "source"):
        source.root.buckets.create("site")
        for key in ("allowed", "denied"):
            source.put("site", key, b"", ACL="public-read")
        source.s3.put_bucket_policy(
            Bucket="site", Policy=json.dumps({"Version": "2012-10-17", "Statement": statements})
        )
        source.back_up(tmp_path / "backup")

    def interrupt(progress: Progress) -> None:
        if target.root.exists("/site/denied"):
            raise InterruptedError

    with pytest.raises(InterruptedError):
        restore_all(target, tmp_path / "backup", report=interrupt)
    assert [target.anonymous_status(f"/site/{key}") for key in ("allowed", "denied")] == [200, 403]
    restore_all(target, tmp_path / "backup")
    assert json.loads(target.s3.get_bucket_policy(Bucket="site")["Policy"])["Statement"] == statements


@pytest.mark.parametrize("path", ["/", "/open"])
def test_cluster_restore_rejects_a_public_cluster(target: Store, directory: Path, path: str) -> None:
    if path != "/":
        target.root.buckets.create("open")
    target.root.shares.create(path, public=True, listing=False)
    (share,) = target.root.shares.list()
    with pytest.raises(errors.Conflict, match=f"`raftfs share delete {share.name}`"):
        restore_all(target, directory)
    assert list_readable(target) == []
    target.root.shares.delete(share.name)
    restore_all(target, directory)
    assert list_readable(target) == ["/open/public"]
