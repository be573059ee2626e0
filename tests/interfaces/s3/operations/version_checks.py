"""Checks of object versions that run both on one node and on a cluster."""

import random
from collections.abc import Iterable
from typing import Any

import pytest
from botocore.exceptions import ClientError, HTTPClientError

from tests.interfaces.s3.operations.versioned_buckets import list_history, put, read
from tests.support.s3_errors import error_code


def check_deleting_the_latest_version(s3: Any, versioned: str) -> None:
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


def check_delete_markers(s3: Any, versioned: str) -> None:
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


def check_deleting_unknown_versions(s3: Any, versioned: str) -> None:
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
        except ClientError, HTTPClientError:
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
