"""Presigned URLs and POST forms, as boto3 creates them with Signature Versions 2 and 4."""

from __future__ import annotations

from typing import Any

import pytest
import urllib3

from tests.s3.conftest import Endpoint


@pytest.fixture(params=["s3", "s3v4"])
def signing(request: pytest.FixtureRequest, endpoint: Endpoint) -> Any:
    return endpoint.client(signature_version=request.param)


def test_urls(signing: Any, bucket: str) -> None:
    def ask(call: str, method: str = "GET", body: bytes | None = None, **arguments: Any) -> tuple[int, bytes]:
        url = signing.generate_presigned_url(call, Params={"Bucket": bucket, **arguments})
        answer = urllib3.request(method, url, body=body)
        altered = urllib3.request(method, url.replace(bucket, f"{bucket}0", 1), body=body)
        assert altered.status == 403
        return answer.status, answer.data

    assert ask("put_object", "PUT", b"hello", Key="a b+") == (200, b"")
    assert ask("get_object", Key="a b+") == (200, b"hello")
    assert ask("get_object", Key="a b+", ResponseContentType="text/x") == (200, b"hello")
    assert b"<Key>a%20b%2B</Key>" in ask("list_objects_v2")[1]
    assert b"LocationConstraint" in ask("get_bucket_location")[1]
    assert ask("delete_object", "DELETE", Key="a b+") == (204, b"")


def test_forms(signing: Any, s3: Any, bucket: str) -> None:
    form = signing.generate_presigned_post(bucket, "in/${filename}", Conditions=[["content-length-range", 1, 5]])

    def post(body: bytes, **other: str) -> int:
        fields = {**form["fields"], **other, "file": ("x.txt", body)}
        return urllib3.request("POST", form["url"], fields=fields).status

    assert post(b"hello") == 204
    assert s3.get_object(Bucket=bucket, Key="in/x.txt")["Body"].read() == b"hello"
    assert post(b"longer") == 400
    assert post(b"hello", key="elsewhere") == 403
