"""Bucket settings that are outdated, unreadable or malformed never count as "off"."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from botocore.exceptions import ClientError

from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.client.options import Options
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from raftfs.interfaces.s3.server import S3Config, S3Server
from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.operations.versioned_buckets import list_history, put, set_versioning
from tests.support.s3_errors import error_code


@contextmanager
def second_gateway(endpoint: Endpoint, token_name: str) -> Iterator[Any]:
    """Yield a client of a gateway with its own cache and its own token."""
    token = endpoint.fs.admin.tokens.create(token_name, ["admin:/"])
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
        endpoint.fs.admin.tokens.revoke(bucket)
        assert error_code(other.delete_bucket, Bucket=bucket) == "ServiceUnavailable"
        assert error_code(other.list_object_versions, Bucket=bucket) == "ServiceUnavailable"
        assert list_history(s3, bucket) == before
        other.delete_object(Bucket=bucket, Key="k", VersionId="null")  # the leader decides what that names
        assert list_history(s3, bucket) == [one for one in before if one[1] != "null"]
        stored = other.put_object(Bucket=bucket, Key="new", Body="stored all the same")["VersionId"]
        assert stored == s3.head_object(Bucket=bucket, Key="new")["VersionId"]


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


@pytest.mark.parametrize(("key", "value"), [("s3:versioning", "on"), ("s3:versioned", "x")])
def test_malformed_settings_are_reported(s3: Any, bucket: str, endpoint: Endpoint, key: str, value: str) -> None:
    endpoint.fs.mkdir(f"/{bucket}/inner")
    endpoint.fs.set_metadata(f"/{bucket}/inner", {"s3:versioning": "Enabled", key: value})
    endpoint.fs.write(f"/{bucket}/inner/k", b"one")
    malformed = endpoint.fs.rename(f"/{bucket}/inner", f"/{bucket}-malformed").name
    with pytest.raises(ClientError, match=r"setting versioning .* is malformed"):
        s3.delete_object(Bucket=malformed, Key="k", VersionId="null")
    assert endpoint.fs.read(f"/{malformed}/k") == b"one"
    set_versioning(s3, malformed, "Enabled")
    assert s3.get_object(Bucket=malformed, Key="k")["Body"].read() == b"one"


def test_the_next_request_to_another_gateway_reflects_a_change(s3: Any, bucket: str, endpoint: Endpoint) -> None:
    key = {"Bucket": bucket, "Key": "k"}
    with second_gateway(endpoint, bucket) as other:

        def warm_up() -> None:
            """Cache the current settings, and get onto the fast paths."""
            for _ in range(3):
                other.put_object(**key)
                other.head_object(**key)

        s3.put_object(Bucket=bucket, Key="neighbor")
        warm_up()
        set_versioning(s3, bucket, "Enabled")
        assert other.head_object(**key)["VersionId"] == "null"
        assert other.put_object(**key)["VersionId"] == endpoint.fs.stat(f"/{bucket}/k").version_id
        warm_up()
        assert other.put_object(**key)["VersionId"] == endpoint.fs.stat(f"/{bucket}/k").version_id
        assert (
            other.delete_object(**key)["VersionId"] == endpoint.fs.history.list(f"/{bucket}/k").removals[0].version_id
        )

        set_versioning(s3, bucket, "Suspended")
        assert "VersionId" not in other.put_object(**key)
        warm_up()
        rule = {"ID": "soon", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 3}}
        s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})
        assert 'rule-id="soon"' in other.put_object(**key)["Expiration"]
        s3.delete_bucket_lifecycle(Bucket=bucket)
        assert "Expiration" not in other.head_object(**key)

        other.meta.events.register("before-send.s3", lambda request, **_: request.headers.update(Origin="https://a"))
        for exposed in ("x-one", "x-two"):
            cors = {"AllowedOrigins": ["*"], "AllowedMethods": ["HEAD"], "ExposeHeaders": [exposed]}
            s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": [cors]})
            headers = other.head_object(**key)["ResponseMetadata"]["HTTPHeaders"]
            assert headers["access-control-expose-headers"] == exposed


def test_confirmed_default_origins_need_no_further_request(s3: Any, bucket: str, endpoint: Endpoint) -> None:
    s3.put_object(Bucket=bucket, Key="k")
    endpoint.fs.admin.cluster.set_cors(["https://a"])
    try:
        with second_gateway(endpoint, bucket) as other:

            def allowed_origin() -> str | None:
                headers: dict[str, str] = other.head_object(Bucket=bucket, Key="k")["ResponseMetadata"]["HTTPHeaders"]
                return headers.get("access-control-allow-origin")

            other.meta.events.register(
                "before-send.s3", lambda request, **_: request.headers.update(Origin="https://a")
            )
            assert allowed_origin() == "https://a"
            endpoint.fs.admin.tokens.revoke(bucket)  # from now on, reading the origins fails
            assert allowed_origin() == "https://a"
    finally:
        endpoint.fs.admin.cluster.set_cors([])


def test_confirmed_settings_need_no_further_request(s3: Any, bucket: str, endpoint: Endpoint) -> None:
    set_versioning(s3, bucket, "Enabled")
    with second_gateway(endpoint, bucket) as other:
        for _ in range(3):
            put(other, bucket, "warm")
        endpoint.fs.admin.tokens.revoke(bucket)  # from now on, reading the settings fails
        (version,) = put(other, bucket, "one")
        assert other.get_object(Bucket=bucket, Key="k")["VersionId"] == version
        assert error_code(other.get_object, Bucket=bucket, Key="missing") == "NoSuchKey"
        s3.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": []})
        assert error_code(other.get_object, Bucket=bucket, Key="k") == "ServiceUnavailable"


def test_origins_and_prefixes_that_never_match_are_rejected(s3: Any, bucket: str) -> None:
    cors = {"CORSRules": [{"AllowedOrigins": ["https://example.org/"], "AllowedMethods": ["GET"]}]}
    assert error_code(s3.put_bucket_cors, Bucket=bucket, CORSConfiguration=cors) == "InvalidRequest"
    rules = {"Rules": [{"Status": "Enabled", "Filter": {"Prefix": "app/*"}, "Expiration": {"Days": 1}}]}
    put_rules = s3.put_bucket_lifecycle_configuration
    assert error_code(put_rules, Bucket=bucket, LifecycleConfiguration=rules) == "InvalidRequest"
    s3.put_object(Bucket=bucket, Key="app/*.log", Body=b"")
    put_rules(Bucket=bucket, LifecycleConfiguration=rules)
