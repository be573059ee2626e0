"""The conditional headers of GetObjectAttributes, and repeated conditions in the policy of a POST form."""

from typing import Any

import pytest
import urllib3
from botocore.exceptions import ClientError


def test_get_object_attributes_evaluates_conditions(s3: Any, bucket: str) -> None:
    etag = s3.put_object(Bucket=bucket, Key="k", Body=b"data")["ETag"]

    def status(name: str, value: str) -> int:
        def add_header(request: Any, **_: Any) -> None:
            request.headers[name] = value

        s3.meta.events.register("before-sign.s3.GetObjectAttributes", add_header)
        try:
            response = s3.get_object_attributes(Bucket=bucket, Key="k", ObjectAttributes=["ObjectSize"])
        except ClientError as error:
            response = error.response
        s3.meta.events.unregister("before-sign.s3.GetObjectAttributes", add_header)
        return response["ResponseMetadata"]["HTTPStatusCode"]

    assert status("If-Match", etag) == 200
    assert status("If-Match", '"other"') == 412
    assert status("If-None-Match", etag) == 304
    assert status("If-None-Match", '"other"') == 200
    assert status("If-Unmodified-Since", "Sat, 01 Jan 2000 00:00:00 GMT") == 412


@pytest.mark.parametrize(("size", "status"), [(2, 400), (3, 204), (5, 204), (6, 400)])
def test_every_content_length_range_applies(s3: Any, bucket: str, size: int, status: int) -> None:
    ranges = [["content-length-range", 3, 9], ["content-length-range", 0, 5], ["content-length-range", 1, 8]]
    form = s3.generate_presigned_post(bucket, "k", Conditions=ranges)
    fields = {**form["fields"], "file": ("k", bytes(size))}
    assert urllib3.request("POST", form["url"], fields=fields).status == status
