"""Object versions through boto3: deleting versions and delete markers, and emptying a versioned bucket."""

from __future__ import annotations

import random
import re
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import boto3
import pytest
from botocore.exceptions import ClientError, HTTPClientError

from tests.s3.conftest import Endpoint
from tests.s3.operations.test_objects import error_code


@pytest.fixture
def versioned(s3: Any, bucket: str) -> str:
    set_versioning(s3, bucket, "Enabled")
    return bucket


def set_versioning(s3: Any, bucket: str, status: str) -> None:
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": status})


def put(s3: Any, bucket: str, *bodies: str, key: str = "k") -> list[str]:
    """Put one version per body and return their ids."""
    return [s3.put_object(Bucket=bucket, Key=key, Body=body, Metadata={"is": body})["VersionId"] for body in bodies]


def read(s3: Any, bucket: str, key: str = "k", **which: str) -> str:
    got = s3.get_object(Bucket=bucket, Key=key, **which)
    body: str = got["Body"].read().decode()
    assert got["Metadata"] == {"is": body}
    return body


def list_history(s3: Any, bucket: str) -> list[tuple[str, str, bool]]:
    """Return (key, version id, is latest) for all versions, newest first. Delete marker ids get a "-" prefix."""
    found = s3.list_object_versions(Bucket=bucket)
    assert not found["IsTruncated"]
    every = [(one["LastModified"], one["Key"], one["VersionId"], one["IsLatest"]) for one in found.get("Versions", [])]
    every += [
        (one["LastModified"], one["Key"], "-" + one["VersionId"], one["IsLatest"])
        for one in found.get("DeleteMarkers", [])
    ]
    return [tuple(each[1:]) for each in sorted(every, reverse=True)]  # type: ignore[misc]


def test_deleting_the_latest_version_restores_the_previous_one(s3: Any, versioned: str) -> None:
    first, second, third = put(s3, versioned, "one", "two", "three")
    before = s3.head_object(Bucket=versioned, Key="k", VersionId=first)
    deleted = s3.delete_object(Bucket=versioned, Key="k", VersionId=second)
    assert (deleted["VersionId"], "DeleteMarker" in deleted) == (second, False)
    assert list_history(s3, versioned) == [("k", third, True), ("k", first, False)]
    assert error_code(s3.get_object, Bucket=versioned, Key="k", VersionId=second) == "NoSuchVersion"
    s3.delete_object(Bucket=versioned, Key="k", VersionId=third)
    assert read(s3, versioned) == read(s3, versioned, VersionId=first) == "one"
    after = s3.head_object(Bucket=versioned, Key="k")
    for name in ("VersionId", "ETag", "LastModified", "ContentLength", "Metadata"):
        assert after[name] == before[name], name
    assert list_history(s3, versioned) == [("k", first, True)]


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
    first, second = put(s3, versioned, "one", "two")
    responses = [s3.delete_object(Bucket=versioned, Key="k") for _ in range(2)]
    assert [one["DeleteMarker"] for one in responses] == [True, True]
    older, newer = (one["VersionId"] for one in responses)
    assert list_history(s3, versioned)[:2] == [("k", "-" + newer, True), ("k", "-" + older, False)]
    with pytest.raises(ClientError) as caught:
        s3.get_object(Bucket=versioned, Key="k")
    response = caught.value.response
    headers = response["ResponseMetadata"]["HTTPHeaders"]
    assert (response["Error"]["Code"], headers["x-amz-version-id"]) == ("NoSuchKey", newer)
    assert headers["x-amz-delete-marker"] == "true"
    assert error_code(s3.get_object, Bucket=versioned, Key="k", VersionId=newer) == "MethodNotAllowed"
    s3.delete_object(Bucket=versioned, Key="k", VersionId=first)
    assert [one[1] for one in list_history(s3, versioned)] == ["-" + newer, "-" + older, second]
    deleted = s3.delete_object(Bucket=versioned, Key="k", VersionId=newer)
    assert (deleted["DeleteMarker"], deleted["VersionId"]) == (True, newer)
    (third,) = put(s3, versioned, "three")
    s3.delete_object(Bucket=versioned, Key="k", VersionId=third)
    assert list_history(s3, versioned) == [("k", "-" + older, True), ("k", second, False)]
    s3.delete_object(Bucket=versioned, Key="k", VersionId=older)
    assert (read(s3, versioned), list_history(s3, versioned)) == ("two", [("k", second, True)])


def test_deleting_unknown_versions_succeeds_unless_the_id_is_invalid(s3: Any, versioned: str) -> None:
    (known,) = put(s3, versioned, "one")
    for version in ("999999999", "f0lPRNkF3bFOqnocdRx5wLUxaJoESQ59"):
        assert s3.delete_object(Bucket=versioned, Key="k", VersionId=version)["VersionId"] == version
        assert error_code(s3.get_object, Bucket=versioned, Key="k", VersionId=version) == "NoSuchVersion"
    for call in (s3.delete_object, s3.get_object):
        assert error_code(call, Bucket=versioned, Key="k", VersionId="what?") == "InvalidArgument"
    assert error_code(s3.delete_object, Bucket="none-of-these", Key="k", VersionId="5") == "NoSuchBucket"
    several = [{"Key": "k", "VersionId": "what?"}, {"Key": "none", "VersionId": known}, {"Key": "new/key"}]
    done = s3.delete_objects(Bucket=versioned, Delete={"Objects": several})
    assert [(one["VersionId"], one["Code"]) for one in done["Errors"]] == [("what?", "NoSuchVersion")]
    assert {"Key": "none", "VersionId": known} in done["Deleted"]
    (marker,) = [one for one in done["Deleted"] if one["Key"] == "new/key"]
    assert ("new/key", "-" + marker["DeleteMarkerVersionId"], True) in list_history(s3, versioned)
    assert (
        error_code(s3.delete_object, Bucket=versioned, Key="k", VersionId=known, IfMatch='"0"') == "PreconditionFailed"
    )
    assert read(s3, versioned) == "one"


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


def run_random_workload(s3: Any, bucket: str, seed: int, count: int) -> dict[str, bool]:
    """Randomly write and delete versions of one key. Map each id that this client created or deleted to whether it
    should exist, omitting ids with an unknown outcome."""
    rng, ids = random.Random(seed), dict[str, bool]()
    for _ in range(count):
        known = [one for one, is_there in ids.items() if is_there]
        chosen = rng.choice(known) if known and rng.random() < 0.5 else None
        try:
            if chosen is not None:
                ids.pop(chosen)
                s3.delete_object(Bucket=bucket, Key="k", VersionId=chosen)
                ids[chosen] = False
            elif rng.random() < 0.3:
                ids[s3.delete_object(Bucket=bucket, Key="k")["VersionId"]] = True
            else:
                ids[put(s3, bucket, f"{seed}")[0]] = True
        except (ClientError, HTTPClientError):
            continue
    return ids


def check_workload(s3: Any, bucket: str, done: Iterable[dict[str, bool]], *, all_known: bool) -> None:
    """Check that created versions exist, that deleted ones do not, and that reads see the newest one."""
    found = [one[1] for one in list_history(s3, bucket)]
    existing = {one.removeprefix("-") for one in found}
    for ids in done:
        assert {one for one, is_there in ids.items() if is_there} <= existing
        assert not {one for one, is_there in ids.items() if not is_there} & existing
    if all_known:
        assert len(found) == sum(is_there for ids in done for is_there in ids.values())
    (newest,) = [version for _, version, is_latest in list_history(s3, bucket) if is_latest]
    assert newest == max(found, key=lambda one: one.removeprefix("-"))  # an ID starts with its revision
    if newest.startswith("-"):
        assert error_code(s3.get_object, Bucket=bucket, Key="k") == "NoSuchKey"
    else:
        assert s3.head_object(Bucket=bucket, Key="k")["VersionId"] == newest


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
    endpoint.fs.undelete(path)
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
