"""Bucket settings that are outdated, unreadable or malformed never count as "off"."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from botocore.exceptions import ClientError

from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.client.options import Options
from raftfs.s3.auth.access_keys import AccessKeyCache
from raftfs.s3.server import S3Config, S3Server
from tests.s3.conftest import Endpoint
from tests.s3.operations.test_object_versions import list_history, put, set_versioning
from tests.s3.operations.test_objects import error_code


@contextmanager
def second_gateway(endpoint: Endpoint, token_name: str) -> Iterator[Any]:
    """Yield a client of a gateway with its own cache and its own token."""
    token = endpoint.fs.token_create(token_name, ["admin:/"])
    server = S3Server(S3Config("127.0.0.1:0"), AccessKeyCache(Options(endpoint.fs.options.endpoints, token=token)))
    thread = EventLoopThread()
    thread.run(server.__aenter__())
    try:
        yield endpoint._replace(url=server.url).client()
    finally:
        thread.run(server.__aexit__(None, None, None))
        thread.stop()


def test_unreadable_settings_fail_the_requests_that_depend_on_them(s3: Any, bucket: str, endpoint: Endpoint) -> None:
    s3.put_object(Bucket=bucket, Key="k", Body="before versioning")
    set_versioning(s3, bucket, "Enabled")
    put(s3, bucket, "one", "two")
    s3.delete_object(Bucket=bucket, Key="k")
    before = list_history(s3, bucket)
    with second_gateway(endpoint, bucket) as other:
        other.list_buckets()  # caches the client's key, but not the bucket's settings
        endpoint.fs.token_revoke(bucket)
        null = {"Key": "k", "VersionId": "null"}
        assert error_code(other.delete_object, Bucket=bucket, **null) == "ServiceUnavailable"
        assert error_code(other.delete_objects, Bucket=bucket, Delete={"Objects": [null]}) == "ServiceUnavailable"
        assert error_code(other.delete_bucket, Bucket=bucket) == "ServiceUnavailable"
        assert error_code(other.list_object_versions, Bucket=bucket) == "ServiceUnavailable"
        assert list_history(s3, bucket) == before
        assert "VersionId" not in other.put_object(Bucket=bucket, Key="new", Body="stored all the same")


@pytest.mark.parametrize("earlier", ["", "Suspended"])
def test_null_version_is_resolved_with_the_current_settings(
    s3: Any, bucket: str, endpoint: Endpoint, earlier: str
) -> None:
    if earlier:
        set_versioning(s3, bucket, earlier)
    with second_gateway(endpoint, bucket) as other:
        other.put_object(Bucket=bucket, Key="k", Body="null version")  # caches the settings
        set_versioning(s3, bucket, "Enabled")
        first, second = put(s3, bucket, "one", "two")
        other.delete_object(Bucket=bucket, Key="k", VersionId="null")
    assert list_history(s3, bucket) == [("k", second, True), ("k", first, False)]


@pytest.mark.parametrize(("key", "value"), [("s3:versioning", "on"), ("s3:versioned", ""), ("s3:versioned", "x")])
def test_malformed_settings_are_reported(s3: Any, bucket: str, endpoint: Endpoint, key: str, value: str) -> None:
    set_versioning(s3, bucket, "Enabled")
    put(s3, bucket, "one")
    endpoint.fs.set_metadata(f"/{bucket}", {key: value})
    with pytest.raises(ClientError, match=f"{key} of the bucket's directory must be"):
        s3.delete_object(Bucket=bucket, Key="k", VersionId="null")
    assert endpoint.fs.read(f"/{bucket}/k") == b"one"
