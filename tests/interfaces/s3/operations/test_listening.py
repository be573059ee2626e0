"""MinIO's extension for listening to events."""

import json
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

import pytest
import urllib3
from minio.error import S3Error

from raftfs.interfaces.s3.call import S3GatewaySettings
from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.webhooks import notifying_gateway
from tests.support.minio_sdk import minio_client

CREATED, REMOVED = "s3:ObjectCreated:*", "s3:ObjectRemoved:*"
PUT, DELETE, MARKER = "s3:ObjectCreated:Put", "s3:ObjectRemoved:Delete", "s3:ObjectRemoved:DeleteMarkerCreated"


@contextmanager
def listening(endpoint: Endpoint, bucket: str | None, *events: str, **query: str) -> Iterator[Iterator[Any]]:
    """Yield the records. The SDK's own iterator connects only when it is first read, and would miss events."""
    client = minio_client(endpoint.url, endpoint.key, endpoint.secret)
    parameters = {"events": list(events or (CREATED, REMOVED)), **query}
    with closing(client._execute("GET", bucket, query_params=parameters, preload_content=False)) as response:
        yield (record for line in response for record in json.loads(line)["Records"] or ())


def take(records: Iterator[Any], count: int, *fields: str) -> list[tuple[Any, ...]]:
    found = [next(records) for _ in range(count)]
    return [(one["eventName"], *map(one["s3"]["object"].get, ("key", *fields))) for one in found]


def with_key(endpoint: Endpoint, name: str, *grants: str) -> Endpoint:
    return endpoint._replace(key=name, secret=endpoint.fs.admin.tokens.create(name, list(grants), s3=True))


def test_listener_gets_the_matching_changes_of_all_interfaces(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    fs = endpoint.fs
    with listening(endpoint, bucket, prefix="a/b/", suffix="*.txt") as records:
        for key in ("a/other.txt", "a/b/other.csv", "a/b/ä +.txt"):
            s3.put_object(Bucket=bucket, Key=key, Body=b"abc", ContentType="a/b")
        assert take(records, 1, "size", "contentType") == [(PUT, "a/b/ä +.txt", 3, "a/b")]
        fs.rename(f"/{bucket}/a", f"/{bucket}/moved")
        fs.copy(f"/{bucket}/moved", f"/{bucket}/a")
        assert take(records, 2) == [(DELETE, "a/b/ä +.txt"), (PUT, "a/b/ä +.txt")]

        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
        version = s3.put_object(Bucket=bucket, Key="a/b/v.txt")["VersionId"]
        marker = s3.delete_object(Bucket=bucket, Key="a/b/v.txt")["VersionId"]
        assert take(records, 2, "versionId") == [(PUT, "a/b/v.txt", version), (MARKER, "a/b/v.txt", marker)]

        # Each of these deletions also removes a directory.
        version = s3.put_object(Bucket=bucket, Key="a/b/c/v.txt")["VersionId"]
        objects = [{"Key": "a/b/c/v.txt", "VersionId": version}, {"Key": "a/b/d/missing.txt"}]
        s3.delete_objects(Bucket=bucket, Delete={"Objects": objects})
        assert take(records, 3) == [(PUT, "a/b/c/v.txt"), (DELETE, "a/b/c/v.txt"), (MARKER, "a/b/d/missing.txt")]


def test_listener_for_all_buckets_sees_them_come_and_go(endpoint: Endpoint, s3: Any) -> None:
    with listening(endpoint, None, CREATED, "s3:BucketCreated:*", "s3:BucketRemoved:*") as records:
        s3.create_bucket(Bucket="comes-and-goes")
        s3.put_object(Bucket="comes-and-goes", Key="k")
        endpoint.fs.buckets.delete("comes-and-goes", force=True)
        assert take(records, 3) == [("s3:BucketCreated:*", ""), (PUT, "k"), ("s3:BucketRemoved:*", "")]


def test_listener_sees_only_what_its_key_may_read_until_it_is_revoked(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    confined = with_key(endpoint, "listener", f"reader:/{bucket}/open")
    lister = with_key(endpoint, "lister", f"list,listen:/{bucket}", f"get:/{bucket}/open")
    with listening(confined, bucket) as records, listening(lister, bucket) as names:
        for key in ("secret/k", "open/k"):
            s3.put_object(Bucket=bucket, Key=key, Body=b"x", ContentType="a/b")
        readable = (PUT, "open/k", 1, {"content-type": "a/b"})
        assert take(records, 1, "size", "userMetadata") == [readable]
        assert take(names, 2, "size", "userMetadata") == [(PUT, "secret/k", 1, None), readable]
        endpoint.fs.admin.tokens.revoke("listener")
        s3.put_object(Bucket=bucket, Key="open/later")
        with pytest.raises(urllib3.exceptions.ProtocolError):
            next(records)


def test_invalid_requests_get_errors(endpoint: Endpoint, bucket: str) -> None:
    outsider = with_key(endpoint, "outsider", "reader:/elsewhere")
    for sender, name, event, error in [
        (endpoint, "no-such-bucket", CREATED, "NoSuchBucket"),
        (endpoint, bucket, "s3:ObjectAccessed:*", "the event s3:ObjectAccessed"),
        (endpoint, bucket, "", "InvalidArgument"),
        (outsider, bucket, CREATED, "AccessDenied"),
    ]:
        with pytest.raises(S3Error, match=error), listening(sender, name, event):
            pass
    endpoint.fs.shares.create(f"/{bucket}", public=True)
    assert urllib3.request("GET", f"{endpoint.url}/{bucket}?events={CREATED}").status == 403


def test_listeners_are_limited_and_end_with_their_gateway(endpoint: Endpoint, bucket: str) -> None:
    with ExitStack() as listeners:
        with notifying_gateway(endpoint, Path(), {}, settings=S3GatewaySettings(listeners_max=20)) as other:
            greedy = with_key(other, "greedy", f"reader:/{bucket}")
            with pytest.raises(S3Error, match="SlowDown"):  # noqa: PT012
                for _ in range(11):
                    unread = listeners.enter_context(listening(greedy, bucket))
            records = listeners.enter_context(listening(with_key(other, "modest", f"reader:/{bucket}"), bucket))
            other.client().put_object(Bucket=bucket, Key="k")
            assert take(records, 1) == [(PUT, "k")]
        with pytest.raises(urllib3.exceptions.ProtocolError):
            list(unread)
