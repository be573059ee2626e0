"""Object lock through boto3: bucket configuration, retention, legal holds, and what they forbid."""

import uuid
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
import urllib3
from botocore.exceptions import ClientError

from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.gateway_pair import exchange, signed
from tests.interfaces.s3.operations.versioned_buckets import list_history, set_versioning
from tests.support.polling import wait_for

EARLY, LATE = datetime(2139, 1, 1, tzinfo=UTC), datetime(2140, 1, 1, tzinfo=UTC)
GOVERNED = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": LATE}
HELD = {"ObjectLockLegalHoldStatus": "ON"}
BYPASS = {"BypassGovernanceRetention": True}
DENIED, INVALID, MALFORMED = (403, "AccessDenied"), (400, "InvalidRequest"), (400, "MalformedXML")
NOT_SET, WRONG_STATE = (404, "NoSuchObjectLockConfiguration"), (409, "InvalidBucketState")


def failure(call: Any, **arguments: Any) -> tuple[int, str]:
    with pytest.raises(ClientError) as caught:
        call(**arguments)
    return caught.value.response["ResponseMetadata"]["HTTPStatusCode"], caught.value.response["Error"]["Code"]


def configuration(**default: Any) -> dict[str, Any]:
    rule = {"Rule": {"DefaultRetention": default}} if default else {}
    return {"ObjectLockConfiguration": {"ObjectLockEnabled": "Enabled", **rule}}


def retention(mode: str, until: datetime) -> dict[str, Any]:
    return {"Retention": {"Mode": mode, "RetainUntilDate": until}}


def lock_fields(response: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in response.items() if name.startswith("ObjectLock")}


def put(s3: Any, bucket: str, key: str = "k", body: bytes = b"data", **lock: Any) -> dict[str, str]:
    """Put an object and return the arguments that name its version."""
    version = s3.put_object(Bucket=bucket, Key=key, Body=body, **lock)["VersionId"]
    return {"Bucket": bucket, "Key": key, "VersionId": version}


def empty_and_delete(s3: Any, bucket: str) -> None:
    found = s3.list_object_versions(Bucket=bucket)
    every = [*found.get("Versions", []), *found.get("DeleteMarkers", [])]
    objects = [{"Key": one["Key"], "VersionId": one["VersionId"]} for one in every]
    assert "Errors" not in s3.delete_objects(Bucket=bucket, Delete={"Objects": objects}, **BYPASS)
    s3.delete_bucket(Bucket=bucket)


def writer_of(endpoint: Endpoint, bucket: str) -> Any:
    return endpoint.client(bucket, endpoint.fs.admin.tokens.create(bucket, [f"writer:/{bucket}"], s3=True))


@pytest.fixture
def locked(s3: Any) -> str:
    name = f"locked-{uuid.uuid4().hex}"
    s3.create_bucket(Bucket=name, ObjectLockEnabledForBucket=True)
    return name


def test_configuration_reads_back_and_keeps_versioning_enabled(s3: Any, locked: str) -> None:
    assert lock_fields(s3.get_object_lock_configuration(Bucket=locked)) == configuration()
    for default in ({"Mode": "GOVERNANCE", "Days": 365}, {"Mode": "COMPLIANCE", "Years": 1}, {}):
        s3.put_object_lock_configuration(Bucket=locked, **configuration(**default))
        assert lock_fields(s3.get_object_lock_configuration(Bucket=locked)) == configuration(**default)
    suspend = {"VersioningConfiguration": {"Status": "Suspended"}}
    assert failure(s3.put_bucket_versioning, Bucket=locked, **suspend) == WRONG_STATE
    set_versioning(s3, locked, "Enabled")
    assert s3.get_bucket_versioning(Bucket=locked)["Status"] == "Enabled"


def test_creating_a_bucket_again_keeps_its_default_retention(s3: Any, locked: str) -> None:
    default = configuration(Mode="GOVERNANCE", Days=1)
    s3.put_object_lock_configuration(Bucket=locked, **default)
    s3.create_bucket(Bucket=locked, ObjectLockEnabledForBucket=True)
    assert lock_fields(s3.get_object_lock_configuration(Bucket=locked)) == default


def test_a_new_bucket_does_not_show_the_history_of_an_earlier_one(s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="k")
    s3.delete_object(Bucket=bucket, Key="k")
    s3.delete_bucket(Bucket=bucket)
    s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    assert list_history(s3, bucket) == []


def test_invalid_configurations_are_rejected(s3: Any, locked: str) -> None:
    period = (400, "InvalidRetentionPeriod")
    for default, expected in (
        ({"Days": 1, "Years": 1}, MALFORMED),
        ({}, MALFORMED),
        ({"Mode": "governance", "Days": 1}, MALFORMED),
        ({"Days": 0}, period),
        ({"Years": -1}, period),
        ({"Years": 101}, period),
        ({"Days": 10**30}, period),
    ):
        sent = configuration(**{"Mode": "GOVERNANCE", **default})
        assert failure(s3.put_object_lock_configuration, Bucket=locked, **sent) == expected, default
    for document in ({"ObjectLockEnabled": "Disabled"}, {}, {"ObjectLockEnabled": "Enabled", "Rule": {}}):
        assert failure(s3.put_object_lock_configuration, Bucket=locked, ObjectLockConfiguration=document) == MALFORMED
    assert failure(s3.put_object_lock_configuration, Bucket="no-such", **configuration()) == (404, "NoSuchBucket")
    assert failure(s3.get_object_lock_configuration, Bucket="no-such") == (404, "NoSuchBucket")


def test_object_lock_can_be_enabled_later_only_with_versioning(s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="k", Body=b"old")
    assert failure(s3.get_object_lock_configuration, Bucket=bucket) == (404, "ObjectLockConfigurationNotFoundError")
    for status in ("Suspended", "Enabled"):
        assert failure(s3.put_object_lock_configuration, Bucket=bucket, **configuration()) == WRONG_STATE
        set_versioning(s3, bucket, status)
    s3.put_object_lock_configuration(Bucket=bucket, **configuration())
    put(s3, bucket)
    old = {"Bucket": bucket, "Key": "k", "VersionId": "null"}
    s3.put_object_retention(**old, **retention("GOVERNANCE", LATE))
    assert failure(s3.delete_object, **old) == DENIED
    assert s3.get_object(**old)["Body"].read() == b"old"
    empty_and_delete(s3, bucket)


def test_a_bucket_without_object_lock_rejects_locks(s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="k", Body=b"old")
    which = {"Bucket": bucket, "Key": "k"}
    for call, arguments in (
        (s3.get_object_retention, {}),
        (s3.put_object_retention, retention("GOVERNANCE", LATE)),
        (s3.get_object_legal_hold, {}),
        (s3.put_object_legal_hold, {"LegalHold": {"Status": "ON"}}),
        (s3.put_object, GOVERNED),
        (s3.put_object, HELD),
        (s3.create_multipart_upload, HELD),
        (s3.copy_object, {"CopySource": which, "MetadataDirective": "REPLACE", **GOVERNED}),
    ):
        assert failure(call, **which, **arguments) == INVALID, call
        assert failure(call, Bucket="no-such", Key="k", **arguments) == (404, "NoSuchBucket"), call
    assert s3.get_object(**which)["Body"].read() == b"old"
    assert failure(s3.create_bucket, Bucket=bucket, ObjectLockEnabledForBucket=True) == (409, "BucketAlreadyOwnedByYou")
    s3.put_object(**which, ObjectLockLegalHoldStatus="OFF")


def test_every_kind_of_upload_sets_the_lock(s3: Any, locked: str) -> None:
    lock = GOVERNED | HELD
    for key, body in (("small", b"x"), ("new/directory", b"x"), ("large", bytes(5 << 20))):
        put(s3, locked, key, body, **lock)
    s3.copy_object(Bucket=locked, Key="copy", CopySource=f"{locked}/small", **lock)
    upload = {"Bucket": locked, "Key": "parts"}
    upload["UploadId"] = s3.create_multipart_upload(**upload, **lock)["UploadId"]
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]}
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    fields = {
        "x-amz-object-lock-mode": "GOVERNANCE",
        "x-amz-object-lock-retain-until-date": "2140-01-01T01:00:00+01:00",
        "x-amz-object-lock-legal-hold": "ON",
    }
    form = s3.generate_presigned_post(locked, "form", fields, [{name: value} for name, value in fields.items()])
    assert urllib3.request("POST", form["url"], fields={**form["fields"], "file": ("f", b"x")}).status == 204
    for key in ("small", "new/directory", "large", "copy", "parts", "form"):
        head = s3.head_object(Bucket=locked, Key=key)
        assert (lock_fields(head), head["Metadata"]) == (lock, {}), key
        assert failure(s3.delete_object, Bucket=locked, Key=key, VersionId=head["VersionId"], **BYPASS) == DENIED
    assert lock_fields(s3.get_object(Bucket=locked, Key="large")) == lock
    s3.copy_object(Bucket=locked, Key="unlocked", CopySource=f"{locked}/small")
    assert lock_fields(s3.head_object(Bucket=locked, Key="unlocked")) == {}


def test_invalid_locks_are_rejected_before_anything_is_written(endpoint: Endpoint, s3: Any, locked: str) -> None:
    past = datetime(2020, 1, 1, tzinfo=UTC)
    for lock in (
        {"ObjectLockMode": "GOVERNANCE"},
        {"ObjectLockRetainUntilDate": LATE},
        GOVERNED | {"ObjectLockMode": "STRICT"},
        GOVERNED | {"ObjectLockRetainUntilDate": past},
        {"ObjectLockLegalHoldStatus": "YES"},
    ):
        assert failure(s3.put_object, Bucket=locked, Key="k", **lock) == (400, "InvalidArgument"), lock
    for date in ("tomorrow", "2140-01-01", "9999-12-31T23:59:59-10:00"):
        headers = {"x_amz_object_lock_mode": "GOVERNANCE", "x_amz_object_lock_retain_until_date": date}
        assert b">InvalidArgument<" in exchange(endpoint.url, signed(endpoint, f"/{locked}/k", method="PUT", **headers))
    assert list_history(s3, locked) == []
    version = put(s3, locked)
    for document in (retention("governance", LATE), {"Retention": {"Mode": "GOVERNANCE"}}):
        assert failure(s3.put_object_retention, **version, **document) == MALFORMED
    assert failure(s3.put_object_retention, **version, **retention("GOVERNANCE", past)) == (400, "InvalidArgument")
    assert failure(s3.put_object_legal_hold, **version, LegalHold={"Status": "on"}) == MALFORMED
    assert failure(s3.get_object_retention, **version) == NOT_SET


def test_an_upload_form_or_url_cannot_change_locks(s3: Any, locked: str) -> None:
    """boto3 signs both with version 2."""
    headers, form = {"x-amz-object-lock-legal-hold": "ON"}, s3.generate_presigned_post(locked, "k")
    fields = {**form["fields"], "file": ("f", b"x")}
    assert urllib3.request("POST", form["url"], fields=fields, headers=headers).status == 403
    url = s3.generate_presigned_url("put_object", {"Bucket": locked, "Key": "k"})
    assert urllib3.request("PUT", url, headers=headers).status == 403
    assert urllib3.request("PUT", f"{url}&x-amz-object-lock-legal-hold=ON").status == 403
    assert list_history(s3, locked) == []
    version = put(s3, locked, **GOVERNED)
    url = s3.generate_presigned_url("put_object", {"Bucket": locked, "Key": "k"})
    assert urllib3.request("PUT", f"{url}&legal-hold", body="<LegalHold><Status>ON</Status></LegalHold>").status == 403
    url = s3.generate_presigned_url("delete_object", version)
    assert urllib3.request("DELETE", f"{url}&x-amz-bypass-governance-retention=true").status == 403
    assert lock_fields(s3.head_object(**version)) == GOVERNED


def test_governance_retention_is_shortened_or_changed_only_with_a_bypass(s3: Any, locked: str) -> None:
    old, new = put(s3, locked), put(s3, locked)
    s3.put_object_retention(**old, **retention("GOVERNANCE", EARLY))
    s3.put_object_retention(**old, **retention("GOVERNANCE", LATE))
    assert (lock_fields(s3.get_object(**old)), lock_fields(s3.get_object(**new))) == (GOVERNED, {})
    for change in (retention("GOVERNANCE", EARLY), retention("COMPLIANCE", LATE), {"Retention": {}}):
        assert failure(s3.put_object_retention, **old, **change) == DENIED
    assert failure(s3.delete_object, **old) == DENIED
    s3.put_object_retention(**old, **retention("GOVERNANCE", EARLY - timedelta(microseconds=999)), **BYPASS)
    assert s3.get_object_retention(**old)["Retention"] == retention("GOVERNANCE", EARLY)["Retention"]
    s3.put_object_retention(**old, Retention={}, **BYPASS)
    assert failure(s3.get_object_retention, **old) == NOT_SET
    s3.delete_object(**old)


def test_compliance_retention_can_only_be_extended(s3: Any, locked: str) -> None:
    version = put(s3, locked, **GOVERNED)
    s3.put_object_retention(**version, **retention("COMPLIANCE", EARLY), **BYPASS)
    s3.put_object_retention(**version, **retention("COMPLIANCE", LATE))
    for change in (retention("COMPLIANCE", EARLY), retention("GOVERNANCE", LATE), {"Retention": {}}):
        assert failure(s3.put_object_retention, **version, **change, **BYPASS) == DENIED
    assert failure(s3.delete_object, **version, **BYPASS) == DENIED
    s3.delete_object(Bucket=locked, Key="k")
    assert failure(s3.delete_bucket, Bucket=locked) == (409, "BucketNotEmpty")


def test_an_ended_retention_blocks_neither_deletion_nor_the_completion_of_an_upload(s3: Any, locked: str) -> None:
    upload, period = {"Bucket": locked, "Key": "parts"}, timedelta(seconds=1)
    while True:
        until = (datetime.now(UTC) + (period := 2 * period)).replace(microsecond=0)  # botocore may drop the fraction
        lock = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": until}
        try:
            upload_id, version = (
                s3.create_multipart_upload(**upload, **lock, **HELD)["UploadId"],
                put(s3, locked, **lock),
            )
            break
        except ClientError:
            assert datetime.now(UTC) >= until, "only a request that arrives too late may fail"
    wait_for(lambda: datetime.now(UTC) > until + timedelta(milliseconds=1))
    s3.delete_object(**version)
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, UploadId=upload_id, PartNumber=1, Body=b"x")["ETag"]}
    s3.complete_multipart_upload(**upload, UploadId=upload_id, MultipartUpload={"Parts": [part]})
    assert lock_fields(s3.head_object(**upload)) == HELD


def test_a_renamed_file_does_not_hide_a_locked_null_version(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    first, _ = (endpoint.fs.write(f"/{bucket}/{key}", key.encode()) for key in ("k", "other"))
    endpoint.fs.admin.retention.enable(f"/{bucket}")
    null = {"Bucket": bucket, "Key": "k", "VersionId": "null"}
    s3.put_object_retention(**null, **retention("GOVERNANCE", LATE))
    s3.put_object_tagging(**null, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    endpoint.fs.rename(f"/{bucket}/other", f"/{bucket}/k", replace=True)
    listed = s3.list_object_versions(Bucket=bucket, Prefix="k")["Versions"]
    current_id, locked_id = (one["VersionId"] for one in listed)
    assert (current_id, locked_id[:16]) == ("null", f"{first.revision:016x}")
    locked = null | {"VersionId": locked_id}
    assert s3.get_object(**locked)["Body"].read() == b"k"
    s3.delete_object(**null, **BYPASS)
    assert s3.get_object(Bucket=bucket, Key="k")["Body"].read() == b"k"
    assert failure(s3.delete_object, **locked) == DENIED


def test_a_legal_hold_is_independent_of_retention(s3: Any, locked: str) -> None:
    version, current = put(s3, locked, **GOVERNED), {"Bucket": locked, "Key": "k"}
    s3.put_object_legal_hold(**current, LegalHold={"Status": "ON"})
    s3.put_object_retention(**current, Retention={}, **BYPASS)
    assert s3.get_object_legal_hold(**version)["LegalHold"] == {"Status": "ON"}
    assert failure(s3.delete_object, **version, **BYPASS) == DENIED
    s3.put_object_legal_hold(**version, LegalHold={"Status": "OFF"})
    assert s3.get_object_legal_hold(**current)["LegalHold"] == {"Status": "OFF"}
    assert list_history(s3, locked) == [("k", version["VersionId"], True)]
    s3.delete_object(**version)


def test_a_lock_survives_tags_and_delete_markers(s3: Any, locked: str) -> None:
    version, current = put(s3, locked, "d/k", **GOVERNED), {"Bucket": locked, "Key": "d/k"}
    tags = [{"Key": "a", "Value": "b"}]
    s3.put_object_tagging(**version, Tagging={"TagSet": tags})
    marker = {**current, "VersionId": s3.delete_object(**current)["VersionId"]}
    assert failure(s3.delete_object, **version) == DENIED
    assert failure(s3.get_object_retention, **current) == (404, "NoSuchKey")
    assert failure(s3.put_object_legal_hold, **marker, LegalHold={"Status": "ON"}) == (405, "MethodNotAllowed")
    s3.delete_object(**marker)
    assert failure(s3.delete_object, **version) == DENIED
    assert lock_fields(s3.head_object(**current)) == GOVERNED
    assert s3.get_object_tagging(**current)["TagSet"] == tags
    assert list_history(s3, locked) == [("d/k", version["VersionId"], True)]
    empty_and_delete(s3, locked)
    s3.create_bucket(Bucket=locked)
    assert failure(s3.get_object_lock_configuration, Bucket=locked)[0] == 404


def test_a_batch_deletes_the_unlocked_versions_of_a_key(s3: Any, locked: str) -> None:
    versions = [put(s3, locked, **lock)["VersionId"] for lock in ({}, GOVERNED, HELD, {})]
    batch = {"Bucket": locked, "Delete": {"Objects": [{"Key": "k", "VersionId": one} for one in versions]}}
    done = s3.delete_objects(**batch)
    assert [one["VersionId"] for one in done["Deleted"]] == [versions[0], versions[3]]
    assert [(one["VersionId"], one["Code"]) for one in done["Errors"]] == [(one, DENIED[1]) for one in versions[1:3]]
    assert [one["VersionId"] for one in s3.delete_objects(**batch, **BYPASS)["Errors"]] == [versions[2]]
    assert list_history(s3, locked) == [("k", versions[2], True)]


def test_default_retention_locks_objects_but_no_markers_or_directories(s3: Any, locked: str) -> None:
    s3.put_object_lock_configuration(Bucket=locked, **configuration(Mode="COMPLIANCE", Days=2))
    s3.put_object(Bucket=locked, Key="d/")
    assert lock_fields(s3.head_object(Bucket=locked, Key="d/")) == {}
    assert failure(s3.get_object_retention, Bucket=locked, Key="d/") == NOT_SET
    for call, lock in ((s3.put_object, GOVERNED), (s3.put_object_legal_hold, {"LegalHold": {"Status": "ON"}})):
        assert failure(call, Bucket=locked, Key="d/", **lock) == (501, "NotImplemented")
    assert s3.delete_object(Bucket=locked, Key="never/written")["DeleteMarker"]
    assert lock_fields(s3.head_object(**put(s3, locked, **GOVERNED))) == GOVERNED
    empty_and_delete(s3, locked)
    s3.create_bucket(Bucket=locked, ObjectLockEnabledForBucket=True)
    s3.put_object_lock_configuration(Bucket=locked, **configuration(Mode="COMPLIANCE", Days=2))
    for lock in ({}, HELD):
        head = s3.head_object(**put(s3, locked, **lock))
        assert head["ObjectLockMode"] == "COMPLIANCE"
        assert (head["ObjectLockRetainUntilDate"] - head["LastModified"]).days == 2


def test_a_writer_can_add_protection_but_not_remove_it(endpoint: Endpoint, s3: Any, locked: str) -> None:
    writer = writer_of(endpoint, locked)
    governed, held, free = (put(writer, locked, **lock) for lock in (GOVERNED, HELD, {}))
    assert lock_fields(writer.get_object_lock_configuration(Bucket=locked)) == configuration()
    writer.put_object_retention(**held, **retention("GOVERNANCE", LATE), **BYPASS)
    for call, arguments in (
        (writer.delete_object, governed | BYPASS),
        (writer.put_object_retention, governed | BYPASS | {"Retention": {}}),
        (writer.put_object_legal_hold, held | {"LegalHold": {"Status": "OFF"}}),
        (writer.put_object_lock_configuration, {"Bucket": locked, **configuration(Mode="GOVERNANCE", Days=1)}),
    ):
        assert failure(call, **arguments) == DENIED, call
    writer.delete_object(**free, **BYPASS)
    assert len(list_history(s3, locked)) == 2


def test_a_writer_that_asks_for_object_lock_gets_no_bucket(endpoint: Endpoint) -> None:
    writer = writer_of(endpoint, "not-for-writers")
    assert failure(writer.create_bucket, Bucket="not-for-writers", ObjectLockEnabledForBucket=True) == DENIED
    assert not endpoint.fs.exists("/not-for-writers")
    writer.create_bucket(Bucket="not-for-writers", ObjectLockEnabledForBucket=False)
