"""A directory that was deleted entry by entry is restored as it was before that began."""

import json
import shlex
from collections.abc import Callable, Iterable
from typing import Any

import pytest

from raftfs import Client, errors, limits
from raftfs_cli.main import run
from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.protocol.other_interfaces import send

KEYS = ["p/a/1", "p/a/2", "p/b/c/3", "p/z"]


class Prefix:
    def __init__(self, fs: Client, s3: Any, bucket: str) -> None:
        self.fs = fs
        self.s3 = s3
        self.bucket = bucket
        self.path = f"/{bucket}/p"

    def put(self, keys: Iterable[str], **options: Any) -> None:
        for key in keys:
            self.s3.put_object(Bucket=self.bucket, Key=key, **options)

    def keys(self) -> list[str]:
        return [one["Key"] for one in self.s3.list_objects_v2(Bucket=self.bucket).get("Contents", [])]

    def delete_in_bulk(self) -> None:
        self.s3.delete_objects(Bucket=self.bucket, Delete={"Objects": [{"Key": key} for key in self.keys()]})

    def delete_each_twice(self) -> None:
        for key in self.keys():
            self.s3.delete_object(Bucket=self.bucket, Key=key)
            self.s3.delete_object(Bucket=self.bucket, Key=key)

    def remove_in_transactions(self) -> None:
        found = sorted((one.path for one in self.fs.list(self.path, recursive=True)), reverse=True)
        for batch in (found[:3], [*found[3:], self.path]):
            with self.fs.transaction() as changes:
                for path in batch:
                    changes.remove(path, recursive=True)


@pytest.fixture
def prefix(endpoint: Endpoint, s3: Any, bucket: str, monkeypatch: pytest.MonkeyPatch) -> Prefix:
    monkeypatch.setenv("RAFTFS_ENDPOINTS", endpoint.fs.options.endpoints[0])
    monkeypatch.setenv("RAFTFS_TOKEN", endpoint.fs.options.token or "")
    prefix = Prefix(endpoint.fs, s3, bucket)
    prefix.put(KEYS)
    return prefix


def run_advice(error: errors.RaftfsError) -> int:
    return run(shlex.split(error.detail.split("`")[1])[1:])


@pytest.mark.parametrize("is_versioned", [False, True])
@pytest.mark.parametrize("delete", [Prefix.delete_in_bulk, Prefix.delete_each_twice, Prefix.remove_in_transactions])
def test_the_same_entries_return(prefix: Prefix, delete: Callable[[Prefix], None], is_versioned: bool) -> None:
    fs = prefix.fs
    if is_versioned:
        fs.buckets.set(prefix.bucket, versioning="Enabled")
    inodes = {one.path: one.inode for one in fs.list(prefix.path, recursive=True)}
    for _ in range(2):
        delete(prefix)
        assert fs.trash.restore(prefix.path).path == prefix.path
        assert prefix.keys() == KEYS
        assert {one.path: one.inode for one in fs.list(prefix.path, recursive=True)} == inodes
        assert fs.trash.list(f"/{prefix.bucket}").versions == []


def test_listed_revision_has_the_files(prefix: Prefix) -> None:
    prefix.delete_in_bulk()
    listed = prefix.fs.trash.list(f"/{prefix.bucket}").versions[0]
    prefix.fs.trash.restore(listed.path, revision=listed.at)
    assert prefix.keys() == KEYS


def test_directory_keys_return_with_their_attributes(prefix: Prefix) -> None:
    prefix.put(["p/", "p/a/", "p/empty/"], Metadata={"mode": "040700"})
    keys = prefix.keys()
    metadata = prefix.fs.stat(prefix.path).metadata
    prefix.delete_in_bulk()
    assert prefix.fs.trash.restore(prefix.path).metadata == metadata
    assert prefix.keys() == keys


@pytest.mark.parametrize("delete", [Prefix.delete_in_bulk, Prefix.remove_in_transactions])
def test_reused_path_is_replaced_only_on_request(prefix: Prefix, delete: Callable[[Prefix], None]) -> None:
    delete(prefix)
    prefix.put(["p/z"], Body=b"new")
    with pytest.raises(errors.AlreadyExists):
        prefix.fs.trash.restore(prefix.path)
    prefix.fs.trash.restore(prefix.path, f"/{prefix.bucket}/q/p", parents=True)
    prefix.fs.trash.restore(prefix.path, replace=True)
    assert prefix.keys() == KEYS + [f"q/{key}" for key in KEYS]
    assert prefix.fs.read(f"{prefix.path}/z") == b""


def test_earlier_deletion_stays_and_is_mentioned(prefix: Prefix, capsys: pytest.CaptureFixture[str]) -> None:
    prefix.fs.remove(f"{prefix.path}/a/1")
    prefix.put(["p/z"])
    prefix.delete_in_bulk()
    assert run(["trash", "restore", prefix.path]) == 0
    assert prefix.keys() == KEYS[1:]
    assert "deleted earlier" in capsys.readouterr().err


def test_lost_files_fail_the_restore(prefix: Prefix) -> None:
    lost = prefix.fs.stat(f"{prefix.path}/b/c/3")
    prefix.delete_in_bulk()
    prefix.fs.history.delete(lost.path, lost.revision)
    with pytest.raises(errors.Pruned, match="all of its files"):
        prefix.fs.trash.restore(f"{prefix.path}/b", parents=True)
    with pytest.raises(errors.Pruned, match="1 of its 4 files") as raised:
        prefix.fs.trash.restore(prefix.path)
    assert prefix.keys() == []
    run_advice(raised.value)
    assert {"p/a/1", "p/a/2", "p/z"} <= set(prefix.keys())


def test_emptied_bucket_returns_with_its_quota(prefix: Prefix) -> None:
    path = f"/{prefix.bucket}"
    prefix.fs.admin.quotas.set(path, files_max=4)
    prefix.delete_in_bulk()
    prefix.s3.delete_bucket(Bucket=prefix.bucket)
    prefix.fs.trash.restore(path)
    assert prefix.keys() == KEYS
    assert prefix.fs.admin.quotas.show(path).files_max == 4


def test_large_tree_is_copied_unless_that_loses_a_quota(prefix: Prefix) -> None:
    fs = prefix.fs
    with fs.transaction() as changes:
        for number in range(limits.TRANSACTION_OPERATIONS_MAX):
            changes.write(f"{prefix.path}/{number}", b"")
    paths = [one.path for one in fs.list(prefix.path, recursive=True)]
    while prefix.keys():
        prefix.delete_in_bulk()
    fs.trash.restore(prefix.path)
    assert [one.path for one in fs.list(prefix.path, recursive=True)] == paths

    fs.admin.quotas.set(prefix.path, files_max=5000)
    while prefix.keys():
        prefix.delete_in_bulk()
    with pytest.raises(errors.InvalidRequest) as raised:
        fs.trash.restore(prefix.path)
    assert run_advice(raised.value) == 0
    assert [one.path for one in fs.list(prefix.path, recursive=True)] == paths
    assert fs.admin.quotas.show(prefix.path).files_max == 5000


def test_writer_can_restore_and_retry_but_reader_cannot(prefix: Prefix) -> None:
    statuses = {"reader": 403, "writer": 201}
    create = prefix.fs.admin.tokens.create
    tokens = {role: create(f"{role}-{prefix.bucket}", [f"{role}:{prefix.path}"]) for role in statuses}
    prefix.delete_in_bulk()
    body = json.dumps({"from": prefix.path}).encode()
    for role, status in statuses.items():
        name = f"{role}-{prefix.bucket}"
        token = tokens[role]
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json", "Idempotency-Key": name}
        for _ in range(2):
            assert send(prefix.fs.options.endpoints[0], "POST", "/v1/undelete", body, **headers).status == status
    assert prefix.keys() == KEYS
