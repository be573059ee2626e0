"""Object versions through boto3: deleting versions and delete markers, and emptying a versioned bucket."""

import re
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import boto3
import pytest
from botocore.exceptions import ClientError

from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.operations.version_checks import (
    check_delete_markers,
    check_deleting_the_latest_version,
    check_deleting_unknown_versions,
    check_workload,
    run_random_workload,
)
from tests.interfaces.s3.operations.versioned_buckets import list_history, put, read, set_versioning, versioned
from tests.support.s3_errors import error_code

__all__ = ["versioned"]  # a fixture


def test_deleting_the_latest_version_restores_the_previous_one(s3: Any, versioned: str) -> None:
    check_deleting_the_latest_version(s3, versioned)


def test_a_missing_key_reports_whether_a_delete_marker_hides_it(s3: Any, bucket: str) -> None:
    def marker_header() -> str:
        with pytest.raises(ClientError, match="404") as caught:
            s3.head_object(Bucket=bucket, Key="k")
        return str(caught.value.response["ResponseMetadata"]["HTTPHeaders"]["x-amz-delete-marker"])

    assert marker_header() == "false"
    set_versioning(s3, bucket, "Enabled")
    marker = s3.delete_object(Bucket=bucket, Key="k")["VersionId"]
    assert marker_header() == "true"
    s3.delete_object(Bucket=bucket, Key="k", VersionId=marker)
    assert marker_header() == "false"


def test_delete_markers_can_be_created_and_removed(s3: Any, versioned: str) -> None:
    check_delete_markers(s3, versioned)


def test_deleting_unknown_versions_succeeds_unless_the_id_is_invalid(s3: Any, versioned: str) -> None:
    check_deleting_unknown_versions(s3, versioned)


def fill(s3: Any, bucket: str) -> None:
    for key in ("a", "b/c", "b/d/e", "ü x&<"):
        put(s3, bucket, "one", "two", "three", key=key)
        s3.delete_object(Bucket=bucket, Key=key)
    put(s3, bucket, "four", "five", key="b/c")
    s3.put_object(Bucket=bucket, Key="folder/")


@pytest.mark.sample(1)
@pytest.mark.parametrize("size", [1, 3, 1000])
def test_bucket_can_be_emptied_while_paging_through_its_versions(
    s3: Any, versioned: str, endpoint: Endpoint, size: int
) -> None:
    fill(s3, versioned)
    assert error_code(s3.delete_bucket, Bucket=versioned) == "BucketNotEmpty"
    for page in s3.get_paginator("list_object_versions").paginate(
        Bucket=versioned, PaginationConfig={"PageSize": size}
    ):
        found = [*page.get("Versions", []), *page.get("DeleteMarkers", [])]
        if found:
            objects = [{"Key": one["Key"], "VersionId": one["VersionId"]} for one in found]
            done = s3.delete_objects(Bucket=versioned, Delete={"Objects": objects})
            assert "Errors" not in done
            markers = {one["DeleteMarkerVersionId"] for one in done["Deleted"] if one.get("DeleteMarker")}
            assert markers == {one["VersionId"] for one in page.get("DeleteMarkers", [])}
    assert list_history(s3, versioned) == []
    assert list(endpoint.fs.list(f"/{versioned}")) == []
    s3.delete_bucket(Bucket=versioned)


def test_boto3_empties_a_bucket(s3: Any, versioned: str, endpoint: Endpoint) -> None:
    fill(s3, versioned)
    session = boto3.Session(endpoint.key, endpoint.secret, region_name="us-east-1")
    everything = session.resource("s3", endpoint_url=endpoint.url).Bucket(versioned)
    everything.object_versions.delete()
    assert list(everything.object_versions.all()) == []
    everything.delete()


def test_key_has_at_most_one_null_version(s3: Any, bucket: str) -> None:
    for body in ("older", "off"):
        s3.put_object(Bucket=bucket, Key="k", Body=body, Metadata={"is": body})
    s3.put_object(Bucket=bucket, Key="gone")
    s3.delete_object(Bucket=bucket, Key="gone")
    assert [one[1] for one in list_history(s3, bucket)] == ["null"]
    set_versioning(s3, bucket, "Enabled")
    assert s3.head_object(Bucket=bucket, Key="k")["VersionId"] == "null"
    (on,) = put(s3, bucket, "on")
    assert list_history(s3, bucket) == [("k", on, True), ("k", "null", False)]
    s3.delete_object(Bucket=bucket, Key="k", VersionId=on)
    assert read(s3, bucket) == read(s3, bucket, VersionId="null") == "off"
    (on,) = put(s3, bucket, "on")
    set_versioning(s3, bucket, "Suspended")
    for body in ("suspended", "again"):
        response = s3.put_object(Bucket=bucket, Key="k", Body=body, Metadata={"is": body})
        assert "VersionId" not in response
    assert s3.head_object(Bucket=bucket, Key="k")["VersionId"] == "null"
    assert list_history(s3, bucket) == [("k", "null", True), ("k", on, False)]
    assert read(s3, bucket, VersionId=on) == "on"
    marker = s3.delete_object(Bucket=bucket, Key="k")
    assert (marker["DeleteMarker"], marker["VersionId"]) == (True, "null")
    assert list_history(s3, bucket) == [("k", "-null", True), ("k", on, False)]
    assert s3.delete_object(Bucket=bucket, Key="k", VersionId="null")["DeleteMarker"]
    assert (read(s3, bucket), list_history(s3, bucket)) == ("on", [("k", on, True)])


def test_copying_an_old_version_creates_a_new_version(s3: Any, versioned: str) -> None:
    first, second = put(s3, versioned, "one", "two")
    s3.delete_object(Bucket=versioned, Key="k")
    source = {"Bucket": versioned, "Key": "k"}
    for version, body in ((second, "two"), (first, "one")):
        response = s3.copy_object(Bucket=versioned, Key="k", CopySource={**source, "VersionId": version})
        assert (response["CopySourceVersionId"], read(s3, versioned)) == (version, body)
        assert response["VersionId"] not in (first, second)
    assert len(list_history(s3, versioned)) == 5
    s3.copy_object(
        Bucket=versioned, Key="other", CopySource=source, Metadata={"is": "one"}, MetadataDirective="REPLACE"
    )
    assert read(s3, versioned, "other") == "one"
    assert len([one for one in list_history(s3, versioned) if one[0] == "other"]) == 1


def test_concurrent_writes_and_deletes_leave_the_expected_versions(s3: Any, versioned: str) -> None:
    with ThreadPoolExecutor(4) as pool:
        done = list(pool.map(lambda seed: run_random_workload(s3, versioned, seed, 40), range(4)))
    check_workload(s3, versioned, done, all_known=True)


def test_versions_follow_remove_undelete_and_rename_by_other_clients(
    s3: Any, versioned: str, endpoint: Endpoint
) -> None:
    (first,) = put(s3, versioned, "one")
    path = f"/{versioned}/k"
    endpoint.fs.remove(path)
    ((_, marker, is_latest), _) = list_history(s3, versioned)
    assert (marker[0], is_latest) == ("-", True)
    endpoint.fs.trash.restore(path)
    assert list_history(s3, versioned) == [("k", marker, False), ("k", first, True)]
    endpoint.fs.rename(path, f"/{versioned}/moved")
    assert s3.head_object(Bucket=versioned, Key="moved")["VersionId"] == first
    s3.delete_object(Bucket=versioned, Key="k", VersionId=first)
    assert read(s3, versioned, "moved", VersionId=first) == "one"
    s3.delete_object(Bucket=versioned, Key="moved", VersionId=first)
    assert error_code(s3.head_object, Bucket=versioned, Key="moved") == "404"


@pytest.mark.parametrize("size", [1, 2, 3])
def test_version_that_came_back_is_listed_once_across_pages(
    s3: Any, versioned: str, endpoint: Endpoint, size: int
) -> None:
    oldest, returned = put(s3, versioned, "one", "two")
    endpoint.fs.rename(f"/{versioned}/k", f"/{versioned}/away")
    (between,) = put(s3, versioned, "three")
    endpoint.fs.rename(f"/{versioned}/away", f"/{versioned}/k", replace=True)
    pages = s3.get_paginator("list_object_versions").paginate(
        Bucket=versioned, Prefix="k", PaginationConfig={"PageSize": size}
    )
    assert [one["VersionId"] for page in pages for one in page.get("Versions", [])] == [returned, between, oldest]


def test_directory_key_is_listed_under_its_own_prefix(s3: Any, versioned: str) -> None:
    s3.put_object(Bucket=versioned, Key="folder/")
    (inside,) = put(s3, versioned, "one", key="folder/k")
    for size in (1, 9):
        pages = s3.get_paginator("list_object_versions").paginate(
            Bucket=versioned, Prefix="folder/", PaginationConfig={"PageSize": size}
        )
        found = [(one["Key"], one["VersionId"]) for page in pages for one in page.get("Versions", [])]
        assert found == [("folder/", "null"), ("folder/k", inside)]
    assert "Versions" not in s3.list_object_versions(Bucket=versioned, MaxKeys=0)


def test_paginated_version_listing_with_a_delimiter_has_no_duplicates(s3: Any, versioned: str) -> None:
    fill(s3, versioned)
    for size in (1, 2, 5):
        pages = s3.get_paginator("list_object_versions").paginate(
            Bucket=versioned, Delimiter="/", PaginationConfig={"PageSize": size}
        )
        found = [
            (one.get("Key") or one["Prefix"], one.get("VersionId"))
            for page in pages
            for kind in ("Versions", "DeleteMarkers", "CommonPrefixes")
            for one in page.get(kind, [])
        ]
        assert len(set(found)) == len(found) == 4 + 2 + 4


@pytest.mark.parametrize("size", [3, 1000])
def test_versions_and_delete_markers_are_listed_in_one_sequence(s3: Any, versioned: str, size: int) -> None:
    expected = []
    for key in ("b", "a"):
        for _ in range(2):
            expected.insert(0, ("Version", key, put(s3, versioned, "data", key=key)[0]))
            expected.insert(0, ("DeleteMarker", key, s3.delete_object(Bucket=versioned, Key=key)["VersionId"]))
    bodies = []
    s3.meta.events.register(
        "after-call.s3.ListObjectVersions", lambda http_response, **_: bodies.append(http_response.text)
    )
    list(s3.get_paginator("list_object_versions").paginate(Bucket=versioned, PaginationConfig={"PageSize": size}))
    assert re.findall(r"<(Version|DeleteMarker)><Key>(\w)</Key>.*?<VersionId>(\w+)<", "".join(bodies)) == expected
