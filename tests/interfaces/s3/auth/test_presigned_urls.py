"""Presigned URLs and POST forms, as boto3 creates them with Signature Versions 2 and 4."""

from typing import Any

import pytest
import urllib3

from tests.interfaces.s3.conftest import Endpoint


@pytest.fixture(params=["s3", "s3v4"])
def signing(request: pytest.FixtureRequest, endpoint: Endpoint) -> Any:
    return endpoint.client(signature_version=request.param)


def test_presigned_urls_work_and_are_rejected_when_altered(signing: Any, bucket: str) -> None:
    def send(call: str, method: str = "GET", body: bytes | None = None, **arguments: Any) -> tuple[int, bytes]:
        url = signing.generate_presigned_url(call, Params={"Bucket": bucket, **arguments})
        response = urllib3.request(method, url, body=body)
        altered = urllib3.request(method, url.replace(bucket, f"{bucket}0", 1), body=body)
        assert altered.status == 403
        return response.status, response.data

    assert send("put_object", "PUT", b"hello", Key="a b+") == (200, b"")
    assert send("get_object", Key="a b+") == (200, b"hello")
    assert send("get_object", Key="a b+", ResponseContentType="text/x") == (200, b"hello")
    assert b"<Key>a%20b%2B</Key>" in send("list_objects_v2")[1]
    assert b"LocationConstraint" in send("get_bucket_location")[1]
    assert send("delete_object", "DELETE", Key="a b+") == (204, b"")


def test_presigned_post_form_enforces_its_policy(signing: Any, s3: Any, bucket: str) -> None:
    form = signing.generate_presigned_post(bucket, "in/${filename}", Conditions=[["content-length-range", 1, 5]])

    def post(body: bytes, **other: str) -> int:
        fields = {**form["fields"], **other, "file": ("x.txt", body)}
        return urllib3.request("POST", form["url"], fields=fields).status

    assert post(b"hello") == 204
    assert s3.get_object(Bucket=bucket, Key="in/x.txt")["Body"].read() == b"hello"
    assert post(b"longer") == 400
    assert post(b"hello", key="elsewhere") == 403
