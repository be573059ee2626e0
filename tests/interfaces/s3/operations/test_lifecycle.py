"""A bucket's lifecycle configuration: its round trip, its validation, ``x-amz-expiration`` and its effect."""

import re
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from email.utils import format_datetime
from functools import partial
from typing import Any

import pytest
from botocore.exceptions import ClientError

from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from raftfs.interfaces.s3.call import S3GatewaySettings
from raftfs.interfaces.s3.server import S3Config, S3Server
from raftfs.models.lifecycle import LifecycleRule
from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.gateway_pair import GatewayPair, exchange, signed, ways, write
from tests.server.api.fast_path_servers import requires_fast_path
from tests.support.clusters import wait_until

__all__ = ["ways"]
DAY_S = 86_400
TAG, OTHER_TAG = {"Key": "kind", "Value": "log"}, {"Key": "empty", "Value": ""}
FUTURE = datetime(2130, 1, 1, tzinfo=UTC)
ONE_DAY: dict[str, Any] = {"Expiration": {"Days": 1}}


def rule(id: str = "r", **elements: Any) -> dict[str, Any]:
    return {"ID": id, "Status": "Enabled", **elements}


def put_rules(s3: Any, bucket: str, *rules: dict[str, Any]) -> None:
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": list(rules)})


def get_rules(s3: Any, bucket: str) -> Any:
    return s3.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"]


def failure(call: Any, *arguments: Any, **options: Any) -> tuple[int, str, str]:
    with pytest.raises(ClientError) as caught:
        call(*arguments, **options)
    found = caught.value.response
    return found["ResponseMetadata"]["HTTPStatusCode"], found["Error"]["Code"], found["Error"]["Message"]


def test_rules_are_read_back_as_they_were_written(s3: Any, bucket: str) -> None:
    rules = [
        rule("old form", Prefix="a/", Expiration={"Days": 120}),
        rule("empty prefix", Prefix="", Expiration={"Date": FUTURE}, Status="Disabled"),
        rule("empty filter", Filter={}, Expiration={"ExpiredObjectDeleteMarker": True}),
        rule("no markers", Filter={"Prefix": ""}, Expiration={"ExpiredObjectDeleteMarker": False}),
        rule("<&ü> ", Filter={"Prefix": "ü& "}, AbortIncompleteMultipartUpload={"DaysAfterInitiation": 7}),
        rule("x" * 255, Filter={"Tag": TAG}, NoncurrentVersionExpiration={"NoncurrentDays": 30}),
        rule("size", Filter={"ObjectSizeGreaterThan": 0}, NoncurrentVersionExpiration={"NewerNoncurrentVersions": 2}),
        rule("lone and", Filter={"And": {"Tags": [TAG]}}, **ONE_DAY),
        rule("all", Filter={"And": {"Prefix": "a", "Tags": [OTHER_TAG, TAG], "ObjectSizeLessThan": 9}}, **ONE_DAY),
    ]
    put_rules(s3, bucket, *rules)
    assert get_rules(s3, bucket) == rules


def test_minimum_size_for_transitions_is_read_back_as_terraform_expects(s3: Any, bucket: str) -> None:
    name, rules = "TransitionDefaultMinimumObjectSize", [rule(Prefix="a/", **ONE_DAY)]
    put = partial(s3.put_bucket_lifecycle_configuration, Bucket=bucket, LifecycleConfiguration={"Rules": rules})
    for sent in ({name: "all_storage_classes_128K"}, {name: "varies_by_storage_class"}, {}):
        expected = sent.get(name, "all_storage_classes_128K")
        assert put(**sent)[name] == expected
        found = s3.get_bucket_lifecycle_configuration(Bucket=bucket)
        assert (found[name], found["Rules"]) == (expected, rules)
    assert failure(put, **{name: "other"})[:2] == (400, "InvalidArgument")


def test_rules_without_an_id_get_distinct_ones(s3: Any, bucket: str) -> None:
    unnamed = {"Status": "Enabled", "Prefix": "a", **ONE_DAY}
    s3.put_bucket_lifecycle(Bucket=bucket, LifecycleConfiguration={"Rules": [unnamed, unnamed]})
    first, second = s3.get_bucket_lifecycle(Bucket=bucket)["Rules"]
    assert first.pop("ID") != second.pop("ID")
    assert first == second == unnamed


def test_rules_end_when_they_or_their_bucket_are_deleted(s3: Any, bucket: str) -> None:
    def recreate_bucket(**which: str) -> None:
        s3.delete_bucket(**which)
        assert failure(get_rules, s3, bucket)[1] == "NoSuchBucket"
        assert failure(put_rules, s3, bucket, rule(**ONE_DAY))[1] == "NoSuchBucket"
        assert failure(s3.delete_bucket_lifecycle, **which)[1] == "NoSuchBucket"
        s3.create_bucket(**which)

    for delete in (s3.delete_bucket_lifecycle, recreate_bucket):
        put_rules(s3, bucket, rule(**ONE_DAY))
        assert "Expiration" in s3.put_object(Bucket=bucket, Key="k")
        s3.delete_object(Bucket=bucket, Key="k")
        delete(Bucket=bucket)
        assert failure(get_rules, s3, bucket)[:2] == (404, "NoSuchLifecycleConfiguration")
        assert "Expiration" not in s3.put_object(Bucket=bucket, Key="k")
    assert s3.delete_bucket_lifecycle(Bucket=bucket)["ResponseMetadata"]["HTTPStatusCode"] == 204


def test_invalid_rules_are_rejected_by_name_and_change_nothing(s3: Any, bucket: str) -> None:
    put_rules(s3, bucket, valid := rule("valid", Prefix="a", **ONE_DAY))
    abort = {"DaysAfterInitiation": 1}
    for invalid, code, named in (
        (rule("x" * 256, **ONE_DAY), "InvalidArgument", "255"),
        (valid, "InvalidArgument", "valid"),
        (rule(Status="enabled", **ONE_DAY), "MalformedXML", "Status"),
        (rule(), "InvalidRequest", "action"),
        (rule(Expiration={"Days": 0}), "InvalidArgument", "Days"),
        (rule(Expiration={"Days": 2**31 - 1}), "InvalidArgument", "Days"),
        (rule(Expiration={"Days": 1, "Date": FUTURE}), "MalformedXML", "Date"),
        (rule(Expiration={"Date": FUTURE + timedelta(hours=1)}), "InvalidArgument", "midnight"),
        (rule(Prefix="a", Filter={"Prefix": "b"}, **ONE_DAY), "InvalidArgument", "prefixes"),
        (rule(Filter={"ObjectSizeLessThan": 0}, **ONE_DAY), "InvalidRequest", "size bound"),
        (rule(Filter={"And": {"Tags": [TAG, TAG]}}, **ONE_DAY), "InvalidRequest", "tags"),
        (rule(Filter={"Tag": TAG}, AbortIncompleteMultipartUpload=abort), "InvalidRequest", "tags"),
        (rule(Transitions=[{"Days": 1, "StorageClass": "GLACIER"}], **ONE_DAY), "InvalidStorageClass", "Transition"),
        (rule(NoncurrentVersionTransitions=[{"NoncurrentDays": 1}]), "InvalidStorageClass", "Transition"),
        (rule(NoncurrentVersionExpiration={"NoncurrentDays": 90}), "InvalidRequest", "history_age_s=7776000"),
    ):
        found = failure(put_rules, s3, bucket, valid, invalid)
        assert found[:2] == (400, code), found
        assert named in found[2]
    assert failure(put_rules, s3, bucket)[:2] == (400, "MalformedXML")
    assert get_rules(s3, bucket) == [valid]


@pytest.mark.parametrize(
    "mistake", ["<Prefx>a</Prefx>", "<Filter><Suffix>a</Suffix></Filter>", "<Filter>a</Filter>", "<Tag></Tag>"]
)
def test_misspelt_filter_does_not_select_the_whole_bucket(endpoint: Endpoint, bucket: str, mistake: str) -> None:
    content = f"<Rule>{mistake}<Status>Enabled</Status><Expiration><Days>1</Days></Expiration></Rule>"
    document = f"<LifecycleConfiguration>{content}</LifecycleConfiguration>".encode()
    response = exchange(endpoint.url, write((endpoint.key, endpoint.secret), f"/{bucket}?lifecycle=", document))
    assert re.search(rb"<Code>(NotImplemented|MalformedXML)<", response), response
    assert endpoint.fs.admin.lifecycle.show(f"/{bucket}").rules == []


def test_reader_cannot_change_the_rules(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    put_rules(s3, bucket, only := rule(Prefix="a", **ONE_DAY))
    reader = endpoint.client(bucket, endpoint.fs.admin.tokens.create(bucket, [f"reader:/{bucket}"], s3=True))
    assert failure(put_rules, reader, bucket, rule(**ONE_DAY))[1] == "AccessDenied"
    assert failure(reader.delete_bucket_lifecycle, Bucket=bucket)[1] == "AccessDenied"
    assert get_rules(reader, bucket) == [only]


def test_rules_that_s3_cannot_express_survive_a_round_trip(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    exact = [
        LifecycleRule(id="short", prefix="t", expire_s=5400, noncurrent_s=DAY_S + 1),
        LifecycleRule(id="noon", expire_at_ms=round(FUTURE.timestamp() - DAY_S / 2) * 1000),
    ]
    endpoint.fs.admin.lifecycle.set(f"/{bucket}", exact)
    short, noon = get_rules(s3, bucket)
    assert (short["ID"], short["Expiration"]) == ("short (exactly: expire 90m, history 86401s)", {"Days": 1})
    assert noon["Expiration"] == {"Date": FUTURE}
    put_rules(s3, bucket, short, noon | {"Status": "Disabled"}, rule(**ONE_DAY))
    assert endpoint.fs.admin.lifecycle.show(f"/{bucket}").rules[:2] == [
        exact[0],
        exact[1].model_copy(update={"enabled": False}),
    ]
    assert "raftfs lifecycle set" in failure(put_rules, s3, bucket, short | {"Expiration": {"Days": 2}})[2]
    put_rules(s3, bucket, short | {"ID": "short"})
    assert [one.expire_s for one in endpoint.fs.admin.lifecycle.show(f"/{bucket}").rules] == [DAY_S]


def expiration(response: Any, days: int, id: str) -> str:
    """Return the header for an object that expires at the first midnight after ``days`` days."""
    date = response["LastModified"].astimezone(UTC).replace(hour=0, minute=0, second=0) + timedelta(days + 1)
    return f'expiry-date="{format_datetime(date, usegmt=True)}", rule-id="{id}"'


def test_responses_name_the_rule_that_expires_an_object_first(s3: Any, bucket: str) -> None:
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    put_rules(
        s3,
        bucket,
        rule("off", Status="Disabled", **ONE_DAY),
        rule('"ü"', Prefix="a/", Expiration={"Days": 9}),
        rule("tagged", Filter={"Tag": TAG}, Expiration={"Days": 3}),
        rule("large", Filter={"ObjectSizeGreaterThan": 2}, Expiration={"Days": 2}),
    )
    for key, options, days, id in (
        ("a/k", {}, 9, "%22%C3%BC%22"),
        ("a/k", {"Tagging": "kind=log"}, 3, "tagged"),
        ("k", {"Body": b"123"}, 2, "large"),
        ("k", {"Body": bytes(5 << 20)}, 2, "large"),
    ):
        which = {"Bucket": bucket, "Key": key}
        responses = [s3.put_object(**which, **options), s3.head_object(**which), s3.get_object(**which)]
        responses[-1]["Body"].read()
        responses.append(s3.copy_object(Bucket=bucket, Key=f"{key}-copy", CopySource=which))
        assert [one["Expiration"] for one in responses] == [expiration(responses[1], days, id)] * 4
    upload = s3.create_multipart_upload(**which)["UploadId"]
    part = {"PartNumber": 1, "ETag": s3.upload_part(**which, UploadId=upload, PartNumber=1, Body=b"123")["ETag"]}
    completed = s3.complete_multipart_upload(**which, UploadId=upload, MultipartUpload={"Parts": [part]})
    assert completed["Expiration"] == expiration(s3.head_object(**which), 2, "large")
    assert "Expiration" not in s3.head_object(**which, VersionId=responses[0]["VersionId"])
    for key in ("other", "a/directory/"):
        assert "Expiration" not in s3.put_object(Bucket=bucket, Key=key) | s3.head_object(Bucket=bucket, Key=key)


@requires_fast_path
def test_fast_paths_send_the_header_and_rules_are_fetched_once(ways: GatewayPair, bucket: str) -> None:
    endpoint, target = ways.endpoint, f"/{bucket}/k"
    put = partial(write, (endpoint.key, endpoint.secret), target)
    before = ways.node_request_count("lifecycle")
    assert b"x-amz-expiration" not in ways.via_fast_path(put)
    assert ways.node_request_count("lifecycle") == before
    endpoint.fs.admin.lifecycle.set(
        f"/{bucket}", [LifecycleRule(id="r", expire_at_ms=round(FUTURE.timestamp() * 1000))]
    )
    header = b'\r\nx-amz-expiration: expiry-date="Sun, 01 Jan 2130 00:00:00 GMT", rule-id="r"\r\n'
    wait_until("the gateway knows the rule", lambda: header in ways.via_fast_path(put))
    for method in ("GET", "HEAD"):
        assert header in ways.via_fast_path(partial(signed, endpoint, target, method=method))
    assert ways.node_request_count("lifecycle") == before + 2  # one to set the rules, and one to fetch them


@pytest.fixture
def short_days(endpoint: Endpoint) -> Iterator[Any]:
    """A client of a gateway whose day lasts a second."""
    thread, config = EventLoopThread(), S3Config("127.0.0.1:0", S3GatewaySettings(lifecycle_day_s=1))
    server = S3Server(config, AccessKeyCache(endpoint.fs.options))
    thread.run(server.__aenter__())
    yield endpoint._replace(url=server.url).client()
    thread.run(server.__aexit__(None, None, None))
    thread.stop()


def test_rules_delete_what_they_select(short_days: Any, bucket: str) -> None:
    s3 = short_days
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    for key in ("aged", "dated", "disabled", "marker", "tagged", "untagged", *["versions"] * 4):
        s3.put_object(Bucket=bucket, Key=key)
        if key in ("tagged", "versions"):  # the history also retains each version's state before this change
            s3.put_object_tagging(Bucket=bucket, Key=key, Tagging={"TagSet": [TAG if key == "tagged" else OTHER_TAG]})
    s3.delete_object(Bucket=bucket, Key="marker")
    uploads = {key: s3.create_multipart_upload(Bucket=bucket, Key=key)["UploadId"] for key in ("aborted", "other/")}
    noncurrent = {"NoncurrentDays": 1}
    put_rules(
        s3,
        bucket,
        rule("a", Prefix="aged", **ONE_DAY),
        rule("b", Prefix="dated", Expiration={"Date": "2015-01-01"}),
        rule("c", Prefix="disabled", Status="Disabled", **ONE_DAY),
        rule("d", Filter={"Tag": TAG}, **ONE_DAY),
        rule("e", Prefix="m", NoncurrentVersionExpiration=noncurrent, Expiration={"ExpiredObjectDeleteMarker": True}),
        rule("f", Filter={"Tag": OTHER_TAG}, NoncurrentVersionExpiration=noncurrent | {"NewerNoncurrentVersions": 1}),
        rule("g", Prefix="ab", AbortIncompleteMultipartUpload={"DaysAfterInitiation": 1}),
        rule("h", Prefix="u", Expiration={"Days": 1000}),
    )

    def listed() -> list[list[str]]:
        found = s3.list_object_versions(Bucket=bucket) | s3.list_multipart_uploads(Bucket=bucket)
        return [[one["Key"] for one in found.get(kind, [])] for kind in ("Versions", "DeleteMarkers", "Uploads")]

    versions = ["aged", "dated", "disabled", "tagged", "untagged", "versions", "versions"]
    wait_until("the rules have run", lambda: listed() == [versions, ["aged", "dated", "tagged"], ["other/"]])
    part = partial(s3.upload_part, Bucket=bucket, PartNumber=1, Body=b"x")
    assert failure(part, Key="aborted", UploadId=uploads["aborted"])[1] == "NoSuchUpload"
    assert "directory" in failure(part, Key="other/", UploadId=uploads["other/"])[2]
    s3.abort_multipart_upload(Bucket=bucket, Key="other/", UploadId=uploads["other/"])
    assert listed()[2] == []
    found = s3.head_object(Bucket=bucket, Key="untagged")
    assert found["Expiration"] == expiration(found, 1000, "h")
    s3.delete_bucket_lifecycle(Bucket=bucket)


def test_deleting_the_configuration_reports_the_rules_of_subdirectories(
    endpoint: Endpoint, s3: Any, bucket: str
) -> None:
    fs = endpoint.fs
    fs.mkdir(f"/{bucket}/logs")
    for path in (f"/{bucket}", f"/{bucket}/logs"):
        fs.admin.lifecycle.set(path, [LifecycleRule(id="old", expire_s=DAY_S)])
    with pytest.raises(ClientError, match=f"InvalidBucketState.*/{bucket}/logs still delete objects"):
        s3.delete_bucket_lifecycle(Bucket=bucket)
    assert fs.admin.lifecycle.show(f"/{bucket}").rules == []
    fs.admin.lifecycle.set(f"/{bucket}/logs", [LifecycleRule(id="old", expire_s=DAY_S, enabled=False)])
    s3.delete_bucket_lifecycle(Bucket=bucket)
