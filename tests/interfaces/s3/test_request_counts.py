"""A small S3 operation is one request to a node, and one log entry if it writes. The node's metrics count both."""

import hashlib
import itertools
import re
import urllib.request
from collections import Counter
from collections.abc import Callable
from typing import Any, NamedTuple

import pytest

from tests.interfaces.s3.conftest import Endpoint
from tests.support.iam_policies import allow, policy, with_prefix
from tests.support.s3_errors import error_code

DATA = bytes(4096)
ETAG = f'"{hashlib.md5(DATA).hexdigest()}"'
BATCH_SIZE = 3
BATCHES_MAX = 20
_numbers = itertools.count()


class Prefix:
    """A new prefix in a bucket, with the operations whose cost is counted."""

    def __init__(self, s3: Any, bucket: str) -> None:
        self._s3 = s3
        self._bucket = bucket
        self._prefix = f"app/{next(_numbers)}/"

    def _object(self, name: str) -> dict[str, str]:
        return {"Bucket": self._bucket, "Key": self._prefix + name}

    def put(self, name: str, **conditions: str) -> None:
        self._s3.put_object(**self._object(name), Body=DATA, **conditions)

    def copy(self, source: str, target: str, **options: str) -> None:
        self._s3.copy_object(**self._object(target), CopySource=self._object(source), **options)

    def delete(self, name: str, **conditions: str) -> None:
        self._s3.delete_object(**self._object(name), **conditions)

    def delete_all(self, *names: str) -> None:
        objects = [{"Key": self._prefix + name} for name in names]
        assert len(self._s3.delete_objects(Bucket=self._bucket, Delete={"Objects": objects})["Deleted"]) == len(names)

    def miss(self, method: str, name: str) -> None:
        assert error_code(getattr(self._s3, method), **self._object(name)) in ("404", "NoSuchKey")

    def list(self, expected_count: int, **options: str) -> None:
        page = self._s3.list_objects_v2(Bucket=self._bucket, Prefix=self._prefix, **options)
        assert page["KeyCount"] == expected_count


class Case(NamedTuple):
    existing: tuple[str, ...]
    operation: Callable[[Prefix], None]
    deleted: tuple[str, ...] = ()


WRITES = {
    "put over a key": Case(("k",), lambda at: at.put("k")),
    "put under a new prefix": Case((), lambda at: at.put("a/b/k")),
    "put if absent": Case((), lambda at: at.put("a/b/k", IfNoneMatch="*")),
    "put if match": Case(("k",), lambda at: at.put("k", IfMatch=ETAG)),
    "copy to a new prefix": Case(("k",), lambda at: at.copy("k", "a/b/k")),
    "copy onto itself if match": Case(
        ("k",), lambda at: at.copy("k", "k", CopySourceIfMatch=ETAG, MetadataDirective="REPLACE")
    ),
    "delete the last key of a prefix": Case(("a/b/k",), lambda at: at.delete("a/b/k")),
    "delete if match": Case(("k",), lambda at: at.delete("k", IfMatch=ETAG)),
    "delete a missing key": Case((), lambda at: at.delete("a/b/k")),
    "delete in bulk": Case(("a/k", "b/k"), lambda at: at.delete_all("a/k", "b/k", "c/missing")),
}
READS = {
    "head of a missing key": Case((), lambda at: at.miss("head_object", "a/k")),
    "get of a missing key": Case((), lambda at: at.miss("get_object", "a/k")),
    "head of a deleted key": Case(("k",), lambda at: at.miss("head_object", "k"), deleted=("k",)),
    "list one level": Case(("k", "a/k"), lambda at: at.list(2, Delimiter="/")),
    "list recursively": Case(("a/b/k",), lambda at: at.list(1)),
    "list a missing prefix": Case((), lambda at: at.list(0, Delimiter="/")),
}


class Counts(NamedTuple):
    requests: Counter[str]
    """By method, route and status."""
    log_entries: int


class Meter(NamedTuple):
    s3: Any
    bucket: str
    scrape: urllib.request.Request

    def read(self) -> Counts:
        with urllib.request.urlopen(self.scrape) as response:
            text = response.read().decode()
        series = re.findall(r"^raftfs_http_request_seconds_count\{(.*)\} (\S+)", text, re.MULTILINE)
        requests = Counter({labels: int(float(count)) for labels, count in series if 'route="metrics"' not in labels})
        (applied_index,) = re.findall(r"^raftfs_raft_applied_index (\S+)", text, re.MULTILINE)
        return Counts(requests, int(float(applied_index)))

    def count_batch(self, case: Case) -> Counts:
        """Run the operation several times, so that work which continues after a response is counted too."""
        prefixes = [Prefix(self.s3, self.bucket) for _ in range(BATCH_SIZE)]
        for prefix in prefixes:
            for name in case.existing:
                prefix.put(name)
            for name in case.deleted:
                prefix.delete(name)
        before = self.read()
        for prefix in prefixes:
            case.operation(prefix)
        after = self.read()
        return Counts(after.requests - before.requests, after.log_entries - before.log_entries)

    def assert_cost(self, case: Case, *, requests: int, log_entries: int) -> None:
        """Periodic work and cold caches can only add to the counts, so one batch without them shows the cost."""
        for _ in range(BATCHES_MAX):
            counts = self.count_batch(case)
            if counts.requests.total() == requests * BATCH_SIZE and counts.log_entries == log_entries * BATCH_SIZE:
                return
        pytest.fail(f"{BATCH_SIZE} operations took {counts.log_entries} log entries and {dict(counts.requests)}")


@pytest.fixture(scope="module", params=["plain", "policy", "versioned", "versioned-policy"])
def meter(endpoint: Endpoint, request: pytest.FixtureRequest) -> Meter:
    bucket = f"counts-{next(_numbers)}"
    admin = endpoint.fs.admin
    s3 = endpoint.client()
    s3.create_bucket(Bucket=bucket)
    if "versioned" in request.param:
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    if "policy" in request.param:
        objects = allow("GetObject PutObject DeleteObject", f"{bucket}/app/*")
        admin.policies.set(bucket, policy(objects, with_prefix(bucket, "app/*")))
        admin.users.set(bucket, secret="the-secret-of-a-user", policies=[bucket])
        s3 = endpoint.client(bucket, "the-secret-of-a-user")
    token = admin.tokens.create(f"{bucket}-metrics", ["reader:/"])
    url = f"{endpoint.fs.options.endpoints[0]}/metrics"
    return Meter(s3, bucket, urllib.request.Request(url, headers={"Authorization": f"Bearer {token}"}))


@pytest.mark.parametrize("name", WRITES)
def test_small_write_is_one_request_and_one_log_entry(meter: Meter, name: str) -> None:
    meter.assert_cost(WRITES[name], requests=1, log_entries=1)


@pytest.mark.parametrize("name", READS)
def test_miss_or_small_listing_is_one_request(meter: Meter, name: str) -> None:
    meter.assert_cost(READS[name], requests=1, log_entries=0)


@pytest.mark.parametrize("method", ["head_object", "get_object"])
def test_read_by_version_id_is_one_request(meter: Meter, method: str) -> None:
    key = {"Bucket": meter.bucket, "Key": "app/by-id"}
    version_id = meter.s3.put_object(**key).get("VersionId", "null")
    read = getattr(meter.s3, method)
    meter.assert_cost(Case((), lambda _: read(**key, VersionId=version_id)), requests=1, log_entries=0)
