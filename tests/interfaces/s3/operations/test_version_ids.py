"""Stored version IDs and kept versions, through boto3 and the library."""

from collections.abc import Iterator
from typing import Any

import pytest

from raftfs import Client, errors
from raftfs.models import Removal, Version
from tests.interfaces.s3.conftest import Endpoint, run_endpoint
from tests.interfaces.s3.operations.versioned_buckets import list_history, put, read, set_versioning
from tests.interfaces.s3.operations.versioned_buckets import versioned as versioned
from tests.support.clusters import wait_until
from tests.support.s3_errors import error_code


def page_through(s3: Any, bucket: str) -> list[str]:
    pages = s3.get_paginator("list_object_versions").paginate(Bucket=bucket, PaginationConfig={"PageSize": 1})
    return [one["VersionId"] for page in pages for kind in ("Versions", "DeleteMarkers") for one in page.get(kind, [])]


def test_imported_ids_of_any_form_name_their_versions(s3: Any, versioned: str, endpoint: Endpoint) -> None:
    fs, path = endpoint.fs, f"/{versioned}/k"
    ids = ["7", "what?&=%/+", "x" * 64]
    floor = fs.history.bookmark().revision + 1000
    for version_id in ids:
        with fs.transaction() as tx:
            tx.write(path, version_id.encode(), metadata={"is": version_id})
            tx.set_version_id(version_id)
            tx.revision_floor = floor
        assert (tx.result.results[0].version_id, tx.result.revision > floor) == (version_id, True)
    with fs.transaction() as tx:
        tx.remove(path)
        tx.set_version_id("marker")
    assert page_through(s3, versioned) == ["marker", *reversed(ids)]
    assert isinstance(fs.history.show(path, "marker"), Removal)
    for version_id in ids:
        assert s3.get_object(Bucket=versioned, Key="k", VersionId=version_id)["Body"].read() == version_id.encode()
    after = s3.list_object_versions(Bucket=versioned, KeyMarker="k", VersionIdMarker=ids[1])
    assert [one["VersionId"] for one in after["Versions"]] == ["7"]
    done = fs.history.delete(path, version_ids=["marker", ids[2], "unknown"])
    assert (done.marker_ids, done.version_ids) == (["marker"], [ids[2]])
    assert [fs.stat(path).version_id, *(one.version_id for one in fs.list(f"/{versioned}"))] == [ids[1]] * 2
    s3.delete_object(Bucket=versioned, Key="k", VersionId=ids[1])
    assert list_history(s3, versioned) == [("k", "7", True)]
    assert error_code(s3.delete_object, Bucket=versioned, Key="k", VersionId="x" * 65) == "InvalidArgument"


def test_importing_needs_an_administrator_and_tagging_a_writer(s3: Any, versioned: str, endpoint: Endpoint) -> None:
    old, _ = put(s3, versioned, "one", "two")
    path = f"/{versioned}/k"
    token = endpoint.fs.admin.tokens.create(versioned, [f"admin:/{versioned}/mine", f"reader:/{versioned}"])
    with Client(endpoint.fs.options.endpoints, token=token) as fs:
        with pytest.raises(errors.Forbidden, match="requires admin:/,"), fs.transaction() as tx:  # noqa: PT012
            tx.write(f"/{versioned}/mine", b"")
            tx.set_version_id("forged")
        with pytest.raises(errors.Forbidden, match="requires admin:/,"), fs.transaction() as tx:
            tx.revision_floor = 10**9
        with pytest.raises(errors.Forbidden, match="requires writer:"):
            fs.history.tag(path, old, {"a": "b"})


def test_the_decimal_id_of_an_older_gateway_names_the_version(s3: Any, versioned: str, endpoint: Endpoint) -> None:
    (first,) = put(s3, versioned, "one")
    alias = str(endpoint.fs.stat(f"/{versioned}/k").revision)
    (second,) = put(s3, versioned, "two")
    assert s3.head_object(Bucket=versioned, Key="k", VersionId=alias)["VersionId"] == first != alias
    s3.delete_object(Bucket=versioned, Key="k", VersionId=alias)
    assert list_history(s3, versioned) == [("k", second, True)]


def test_replaced_null_marker_is_not_listed_again(s3: Any, versioned: str, endpoint: Endpoint) -> None:
    (first,) = put(s3, versioned, "one")
    set_versioning(s3, versioned, "Suspended")
    s3.delete_object(Bucket=versioned, Key="k")
    successor = endpoint.fs.write(f"/{versioned}/k", b"two")
    endpoint.fs.history.delete(successor.path, successor.revision)
    assert page_through(s3, versioned) == [first]


@pytest.fixture
def eager_endpoint(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Endpoint]:
    yield from run_endpoint(tmp_path_factory, collect_period_s=0.1)


def test_versions_survive_pruning_and_the_removal_of_their_directory(eager_endpoint: Endpoint) -> None:
    s3, fs = eager_endpoint.client(), eager_endpoint.fs
    versioned, key = "kept", "d/k"
    s3.create_bucket(Bucket=versioned)
    set_versioning(s3, versioned, "Enabled")
    bodies = [str(number) for number in range(25)]
    ids = put(s3, versioned, *bodies, key=key)
    marker = s3.delete_object(Bucket=versioned, Key=key)["VersionId"]
    assert not fs.exists(f"/{versioned}/d")
    unversioned = fs.write(f"/{versioned}.canary", b"old")
    fs.remove(unversioned.path)
    fs.admin.cluster.set_settings({"history_age_s": 0})
    wait_until("the history is pruned", lambda: not fs.history.list(unversioned.path).versions)
    assert page_through(s3, versioned) == [marker, *reversed(ids)]
    assert [read(s3, versioned, key, VersionId=one) for one in ids] == bodies
    oldest = fs.history.show(f"/{versioned}/{key}", ids[0])
    assert isinstance(oldest, Version)
    assert (oldest.is_kept, fs.read(oldest.path, revision=oldest.at)) == (True, b"0")
    copied = s3.copy_object(
        Bucket=versioned, Key="c", CopySource={"Bucket": versioned, "Key": key, "VersionId": ids[1]}
    )
    assert read(s3, versioned, "c", VersionId=copied["VersionId"]) == "1"
    s3.delete_objects(
        Bucket=versioned, Delete={"Objects": [{"Key": key, "VersionId": one} for one in (marker, *ids[1:])]}
    )
    assert read(s3, versioned, key) == "0"


def test_old_versions_can_be_tagged(s3: Any, versioned: str) -> None:
    first, second = put(s3, versioned, "one", "two")
    old, tags = {"Bucket": versioned, "Key": "k", "VersionId": first}, [{"Key": "a b", "Value": "c=d"}]
    assert s3.put_object_tagging(**old, Tagging={"TagSet": tags})["VersionId"] == first
    assert (s3.get_object_tagging(**old)["TagSet"], s3.get_object(**old)["TagCount"]) == (tags, 1)
    assert s3.get_object_tagging(Bucket=versioned, Key="k")["TagSet"] == []
    assert list_history(s3, versioned) == [("k", second, True), ("k", first, False)]
    s3.delete_object_tagging(**old)
    assert s3.get_object_tagging(**old)["TagSet"] == []


@pytest.mark.parametrize("is_current", [True, False])
def test_conditional_deletion_of_the_null_version(s3: Any, bucket: str, is_current: bool) -> None:
    s3.put_object(Bucket=bucket, Key="k", Body="replaced")
    etag = s3.put_object(Bucket=bucket, Key="k", Body="null")["ETag"]
    set_versioning(s3, bucket, "Enabled")
    newer = [] if is_current else put(s3, bucket, "newer")
    null = {"Bucket": bucket, "Key": "k", "VersionId": "null"}
    assert error_code(s3.delete_object, **null, IfMatch='"0"') == "PreconditionFailed"
    s3.delete_object(**null, IfMatch=etag)
    assert page_through(s3, bucket) == newer


def test_noncurrent_days_may_exceed_the_history_of_the_cluster(s3: Any, versioned: str) -> None:
    rule = {"ID": "old", "Status": "Enabled", "Filter": {}, "NoncurrentVersionExpiration": {"NoncurrentDays": 90}}
    s3.put_bucket_lifecycle_configuration(Bucket=versioned, LifecycleConfiguration={"Rules": [rule]})
    (stored,) = s3.get_bucket_lifecycle_configuration(Bucket=versioned)["Rules"]
    assert stored["NoncurrentVersionExpiration"] == {"NoncurrentDays": 90}
