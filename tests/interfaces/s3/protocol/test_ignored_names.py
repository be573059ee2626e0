"""Ignored names have no effect and are logged once."""

import logging
import subprocess
import sys
from typing import Any

import pytest
import urllib3

from raftfs.interfaces.s3.protocol.ignored_names import S3_IGNORED_NAMES_MAX
from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.gateway_pair import exchange, signed


def test_each_ignored_name_is_logged_once_without_its_value(
    endpoint: Endpoint, s3: Any, bucket: str, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "raftfs.interfaces.s3")

    def extend(request: Any, **_: Any) -> None:
        request.headers["x-amz-once-header"] = "confidential"
        request.url += "&once-parameter=confidential"
        request.data = request.data.replace(b"<TagSet", b"<OnceElement>confidential</OnceElement><TagSet")
        for name in [name for name in request.headers if "checksum" in name.lower()]:
            del request.headers[name]

    s3.meta.events.register("before-sign.s3.PutObjectTagging", extend)
    field = {"once-field": "confidential"}
    for _ in range(2):
        form = s3.generate_presigned_post(bucket, "k", Fields=dict(field), Conditions=[field])
        assert urllib3.request("POST", form["url"], fields={**form["fields"], "file": ("f", b"x")}).status == 204
        s3.put_object_tagging(Bucket=bucket, Key="k", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    assert s3.get_object_tagging(Bucket=bucket, Key="k")["TagSet"] == [{"Key": "a", "Value": "b"}]
    for name in ("x-amz-once-header", "once-parameter", "OnceElement", "once-field"):
        assert caplog.text.count(name) == 1, name
    assert "confidential" not in caplog.text


def test_log_of_ignored_names_is_bounded() -> None:
    program = (
        "import logging; from raftfs.interfaces.s3.protocol.ignored_names import log_ignored\n"
        "logging.basicConfig(level='INFO')\n"
        "for number in range(5000): log_ignored('query parameter', f'{number}\\n' * 500, 'GetObject')\n"
        "log_ignored('header', 'x-amz-late', 'GetObject')"
    )
    lines = subprocess.run([sys.executable, "-c", program], capture_output=True, check=True).stderr.splitlines()
    assert len(lines) == S3_IGNORED_NAMES_MAX + 2
    assert max(map(len, lines)) < 400
    assert b"x-amz-late" in lines[-1]


def test_headers_of_other_operations_have_no_effect(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="k", Body=b"x")
    others = {"x_amz_acl": "authenticated-read", "x_amz_storage_class": "GLACIER", "x_amz_object_lock_mode": "X"}
    for method, status in (("GET", b"200"), ("HEAD", b"200"), ("DELETE", b"204")):
        assert exchange(endpoint.url, signed(endpoint, f"/{bucket}/k", method=method, **others)).split()[1] == status


@pytest.mark.parametrize("method", ["PUT", "DELETE"])
@pytest.mark.parametrize("url", [False, True])
def test_rejected_requests_change_nothing(endpoint: Endpoint, s3: Any, bucket: str, method: str, url: bool) -> None:
    s3.put_object(Bucket=bucket, Key="k", Body=b"x")
    for query in ("tomorrow", "torrent", "partNumber=1", "x-amz-if-match-tomorrow=1"):
        response = exchange(endpoint.url, signed(endpoint, f"/{bucket}/k?{query}", method=method, url=url))
        assert response.startswith(b"HTTP/1.1 501 ")
        assert query.partition("=")[0].encode() in response
    assert s3.get_object(Bucket=bucket, Key="k")["Body"].read() == b"x"


def test_form_with_conflicting_values_for_a_field_is_rejected(s3: Any, bucket: str) -> None:
    form = s3.generate_presigned_post(bucket, "k", Conditions=[["starts-with", "$key", ""]])
    for more, status in (([("key", "k"), ("x-ignore-a", "1"), ("x-ignore-a", "2")], 204), ([("key", "other")], 400)):
        fields = [*form["fields"].items(), *more, ("file", ("f", b"x"))]
        assert urllib3.request("POST", form["url"], fields=fields).status == status


def test_headers_cannot_bypass_the_policy_of_a_form(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    form = s3.generate_presigned_post(bucket, "k")
    fields = {**form["fields"], "file": ("f", b"x")}
    headers = {"X-Amz-Acl": "public-read", "X-Amz-Meta-A": "b", "x-amz-tagging": "a=b", "Cache-Control": "no-cache"}
    assert urllib3.request("POST", form["url"], fields=fields, headers=headers).status == 204
    found = s3.head_object(Bucket=bucket, Key="k")
    assert found["Metadata"] == {}
    assert not {"CacheControl", "TagCount"} & found.keys()
    assert urllib3.request("GET", f"{endpoint.url}/{bucket}/k").status == 403
