"""Tag and metadata changes apply to the existing version: they create no new one and keep its date."""

from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.operations.versioned_buckets import list_history, put, read, set_versioning
from tests.interfaces.s3.operations.versioned_buckets import versioned as versioned
from tests.support.s3_errors import error_code


def set_tag(s3: Any, bucket: str, value: str, **which: str) -> str | None:
    """Tag the object and return the version id in the response."""
    tags = {"TagSet": [{"Key": "scan", "Value": value}]}
    response = s3.put_object_tagging(Bucket=bucket, Key="k", Tagging=tags, **which)
    found: str | None = response.get("VersionId")
    return found


def tags_of(s3: Any, bucket: str, **which: str) -> list[str]:
    return [one["Value"] for one in s3.get_object_tagging(Bucket=bucket, Key="k", **which)["TagSet"]]


def paged_version_ids(s3: Any, bucket: str) -> list[str]:
    """Return the ids of all versions and delete markers, listed one per page."""
    found, more = list[str](), dict[str, str]()
    while True:
        page = s3.list_object_versions(Bucket=bucket, MaxKeys=1, **more)
        found += [one["VersionId"] for one in page.get("Versions", []) + page.get("DeleteMarkers", [])]
        if not page["IsTruncated"]:
            return found
        more = {"KeyMarker": page["NextKeyMarker"], "VersionIdMarker": page["NextVersionIdMarker"]}


def test_repeated_tagging_keeps_the_version_id_etag_and_date(s3: Any, versioned: str, endpoint: Endpoint) -> None:
    (first,) = put(s3, versioned, "one")
    before = s3.head_object(Bucket=versioned, Key="k")
    assert [set_tag(s3, versioned, value, VersionId=first) for value in ("begun", "clean")] == [first, first]
    endpoint.fs.set_metadata(f"/{versioned}/k", {"by": "another program"})
    after = s3.head_object(Bucket=versioned, Key="k", VersionId=first)
    assert (after["LastModified"], after["ETag"], after["VersionId"]) == (before["LastModified"], before["ETag"], first)
    assert after["Metadata"] == {"is": "one", "by": "another program"}
    assert tags_of(s3, versioned) == tags_of(s3, versioned, VersionId=first) == ["clean"]
    assert list_history(s3, versioned) == [("k", first, True)]


def test_old_version_keeps_its_last_tags(s3: Any, versioned: str) -> None:
    (first,) = put(s3, versioned, "one")
    for value in "abc":
        set_tag(s3, versioned, value)
    (second,) = put(s3, versioned, "two")
    set_tag(s3, versioned, "d")
    assert (tags_of(s3, versioned, VersionId=first), tags_of(s3, versioned, VersionId=second)) == (["c"], ["d"])
    marker = s3.delete_object(Bucket=versioned, Key="k")["VersionId"]
    assert paged_version_ids(s3, versioned) == [marker, second, first]
    assert (
        error_code(s3.get_object, Bucket=versioned, Key="k", VersionId=str(int(second[:16], 16) + 1)) == "NoSuchVersion"
    )
    s3.delete_object(Bucket=versioned, Key="k", VersionId=marker)
    assert set_tag(s3, versioned, "e", VersionId=second) == second
    assert paged_version_ids(s3, versioned) == [second, first]
    s3.delete_object_tagging(Bucket=versioned, Key="k", VersionId=first)
    assert (tags_of(s3, versioned, VersionId=first), tags_of(s3, versioned, VersionId=second)) == ([], ["e"])


def test_deleting_a_version_deletes_all_its_metadata_revisions(s3: Any, versioned: str) -> None:
    first, second = put(s3, versioned, "one", "two")
    for value in "abc":
        set_tag(s3, versioned, value)
    (third,) = put(s3, versioned, "three")
    s3.delete_object(Bucket=versioned, Key="k", VersionId=second)
    assert paged_version_ids(s3, versioned) == [third, first]
    for value in "abc":
        set_tag(s3, versioned, value)
    s3.delete_object(Bucket=versioned, Key="k", VersionId=third)
    assert list_history(s3, versioned) == [("k", first, True)]
    assert read(s3, versioned) == "one"
    assert tags_of(s3, versioned) == []


def test_tagging_a_null_version_creates_no_new_version(s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="k", Body=b"old")
    assert set_tag(s3, bucket, "a") is None
    set_versioning(s3, bucket, "Enabled")
    assert [set_tag(s3, bucket, value) for value in "bc"] == ["null", "null"]
    assert paged_version_ids(s3, bucket) == ["null"]
    (second,) = put(s3, bucket, "two")
    set_versioning(s3, bucket, "Suspended")
    assert set_tag(s3, bucket, "d") == second
    assert paged_version_ids(s3, bucket) == [second, "null"]
    s3.delete_object(Bucket=bucket, Key="k", VersionId="null")
    assert paged_version_ids(s3, bucket) == [second]


@pytest.mark.sample(1)
@pytest.mark.parametrize("size", [10, 2_000_000])
def test_if_match_succeeds_while_tags_change_concurrently(
    s3: Any, versioned: str, endpoint: Endpoint, size: int
) -> None:
    """Simulates a scanner that tags every new version while another program updates a counter in the object."""
    etag, is_done = s3.put_object(Bucket=versioned, Key="k", Body=b"0" * size)["ETag"], False

    def scan() -> int:
        client, times = endpoint.client(), 0
        while not is_done:
            set_tag(client, versioned, str(times := times + 1))
        return times

    with ThreadPoolExecutor() as others:
        scanning = others.submit(scan)
        try:
            for number in range(1, 20):
                body = str(number % 10).encode() * size
                etag = s3.put_object(Bucket=versioned, Key="k", Body=body, IfMatch=etag)["ETag"]
            s3.delete_object(Bucket=versioned, Key="k", IfMatch=etag)
        finally:
            is_done = True
    assert scanning.exception() is None or "NoSuchKey" in str(scanning.exception())
