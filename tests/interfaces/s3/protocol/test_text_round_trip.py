"""User-supplied text is returned exactly as sent: keys, metadata, tags, headers, prefixes and form fields."""

import base64
import hashlib
import http.client
from contextlib import closing
from typing import Any
from urllib.parse import urlencode, urlsplit

import pytest
import urllib3
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from raftfs.interfaces.s3.protocol.request import decode_text
from tests.interfaces.s3.conftest import Endpoint

KEYS = [
    "report", "report ", " report", "  ", "a  b", "a\tb", "a\nb", "a+b", "a b", "a%20b", "a%2Bb", "%", "a&b=c", "a?b",
    "a#b",
    "a\\b", "<a>&amp;", "\"a'", "é", "e\u0301", "\u00a0", "\u3000x", "ﬁ", "İ", "ẞ", "A", "a", "a:b", "a*", "~", "{a}",
    "\U0001f600", "a\u2028b", "a;b", "a,b", "versionId=1", "a.", "...", "null", "a@b|c^`",
]  # fmt: skip
"""Similar keys that must all remain distinct."""


def listed_keys(s3: Any, bucket: str, **arguments: Any) -> set[str]:
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket, **arguments)
    return {one["Key"] for page in pages for one in page.get("Contents", [])}


def test_unusual_keys_round_trip_through_put_list_copy_and_delete(s3: Any, bucket: str, endpoint: Endpoint) -> None:
    for key in KEYS:
        s3.put_object(Bucket=bucket, Key=key, Body=key.encode())
    assert {entry.name for entry in endpoint.fs.list(f"/{bucket}")} == listed_keys(s3, bucket) == set(KEYS)
    for key in KEYS:
        same = {one for one in KEYS if one.startswith(key)}
        assert listed_keys(s3, bucket, Prefix=key) == same
        grouped = s3.list_objects_v2(Bucket=bucket, Delimiter=key, Prefix="")
        assert {one["Key"] for one in grouped["Contents"]} == {one for one in KEYS if key not in one}
        begins = {one[: one.index(key)] + key for one in KEYS if key in one}
        assert {one["Prefix"] for one in grouped["CommonPrefixes"]} == begins
        assert listed_keys(s3, bucket, StartAfter=key) == {one for one in KEYS if one.encode() > key.encode()}
    for key in KEYS:
        s3.copy_object(Bucket=bucket, Key="copies/" + key, CopySource={"Bucket": bucket, "Key": key})
        assert s3.get_object(Bucket=bucket, Key="copies/" + key)["Body"].read() == key.encode()
    for key in KEYS[::2]:
        gone = s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": key}]})
        assert [one["Key"] for one in gone["Deleted"]] == [key]
    assert listed_keys(s3, bucket, Delimiter="/") == set(KEYS[1::2])


TEXTS = [" a", "a ", " ", "a  b", "a+b", "a=b", "é", "_.:/=+-@", ""]


def test_tags_round_trip_with_whitespace_and_special_characters(s3: Any, bucket: str) -> None:
    tags = [{"Key": f"{number}{text}", "Value": text} for number, text in enumerate(TEXTS)]
    header = urlencode({one["Key"]: one["Value"] for one in tags})
    s3.put_object(Bucket=bucket, Key="k", Tagging=header)
    assert s3.get_object_tagging(Bucket=bucket, Key="k")["TagSet"] == tags
    s3.put_object_tagging(Bucket=bucket, Key="k", Tagging={"TagSet": tags[::-1]})
    assert s3.get_object_tagging(Bucket=bucket, Key="k")["TagSet"] == tags[::-1]
    assert s3.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": tags})["ResponseMetadata"]["HTTPStatusCode"] == 200
    assert s3.get_bucket_tagging(Bucket=bucket)["TagSet"] == tags


@pytest.mark.parametrize("text", ["deflate, gzip", "gzip,deflate", "a  ,  b", 'x;  y="  z"'])
def test_stored_headers_round_trip_through_put_and_copy(s3: Any, bucket: str, text: str) -> None:
    names = ("CacheControl", "ContentDisposition", "ContentEncoding", "ContentLanguage", "ContentType")
    sent = {**dict.fromkeys(names, text), "Metadata": {"m": text}}
    s3.put_object(Bucket=bucket, Key="k", **sent)
    s3.copy_object(Bucket=bucket, Key="copied", CopySource=f"{bucket}/k")
    for key in ("k", "copied"):
        found = s3.head_object(Bucket=bucket, Key=key)
        assert {name: found[name] for name in sent} == sent


def test_file_name_in_a_content_disposition_is_returned_as_utf_8(s3: Any, bucket: str) -> None:
    def disposition(**arguments: str) -> str:
        url = s3.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "k", **arguments})
        return urllib3.request("GET", url).headers["Content-Disposition"].encode("latin-1").decode()

    stored, requested = 'attachment; filename="größe\u202f1.pdf"', 'inline; filename="報告.pdf"'
    s3.put_object(Bucket=bucket, Key="k", ContentDisposition=stored)
    assert disposition() == stored
    assert disposition(ResponseContentDisposition=requested) == requested
    assert disposition(ResponseContentDisposition="ä\r\nSet-Cookie: a").startswith("=?UTF-8?B?")


def send(endpoint: Endpoint, target: str, headers: list[tuple[str, str]]) -> int:
    """Send a PUT in which header names may repeat, and return its status."""
    request = AWSRequest("PUT", endpoint.url + target, headers={"X-Amz-Content-SHA256": "UNSIGNED-PAYLOAD"})
    request.context["payload_signing_enabled"] = False
    for name, value in headers:
        request.headers[name] = value
    S3SigV4Auth(Credentials(endpoint.key, endpoint.secret), "s3", "us-east-1").add_auth(request)
    with closing(http.client.HTTPConnection(urlsplit(endpoint.url).netloc)) as connection:
        connection.putrequest("PUT", target)
        for name, value in request.headers.items():
            connection.putheader(name, value)
        connection.putheader("Content-Length", "0")
        connection.endheaders()
        return connection.getresponse().status


def test_repeated_headers_are_joined_with_commas(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    lines: list[tuple[str, str]] = [
        ("Cache-Control", "no-cache"),
        ("Cache-Control", "private"),
        ("Content-Encoding", "aws-chunked"),
        ("Content-Encoding", "gzip"),
    ]
    assert send(endpoint, f"/{bucket}/k", lines) == 200
    found = s3.head_object(Bucket=bucket, Key="k")
    assert (found["CacheControl"], found["ContentEncoding"]) == ("no-cache, private", "gzip")
    assert decode_text("caf\udcc3\udca9") == decode_text("caf\udce9") == "café", (
        "UTF-8 and Latin-1, as a server hands them on"
    )


def test_form_fields_act_like_the_headers_of_the_same_name(s3: Any, bucket: str) -> None:
    right, wrong = (base64.b64encode(hashlib.sha256(data).digest()).decode() for data in (b"hello", b"other"))
    for fields, status in (
        ({"x-amz-checksum-sha256": right}, 204),
        ({"x-amz-checksum-sha256": wrong}, 400),
        ({"If-None-Match": "*"}, 412),
        ({"x-amz-server-side-encryption": "AES256"}, 501),
        ({"If-Unmodified-Since": "1"}, 501),
        ({"acl": "public-read-write"}, 400),
        ({"acl": "public-read"}, 204),
        ({"name": "a field of the page"}, 204),
        ({"x-amz-of-tomorrow": "1"}, 204),
    ):
        conditions = [{name: value} for name, value in fields.items()]
        form = s3.generate_presigned_post(bucket, "k", Fields=dict(fields), Conditions=conditions)
        sent = {**form["fields"], "file": ("f", b"hello")}
        assert urllib3.request("POST", form["url"], fields=sent).status == status
    found = s3.get_object_attributes(Bucket=bucket, Key="k", ObjectAttributes=["ObjectSize"])
    assert found["ObjectSize"] == 5


def test_filename_is_substituted_in_all_form_fields_before_the_policy_check(s3: Any, bucket: str) -> None:
    tagging = "<Tagging><TagSet><Tag><Key>a </Key><Value> b</Value></Tag></TagSet></Tagging>"
    fields = {"x-amz-meta-name": "  ${filename} ", "tagging": tagging, "Content-Type": "text/${filename}"}
    conditions = [
        ["starts-with", "$x-amz-meta-name", "  my"],
        {"tagging": tagging},
        ["starts-with", "$Content-Type", ""],
    ]
    form = s3.generate_presigned_post(bucket, "in/${filename}", Fields=fields, Conditions=conditions)
    for sent, name in (("my file+.txt", "my file+.txt"), ("C:\\dir\\my.txt", "my.txt"), ("other.txt", None)):
        status = urllib3.request("POST", form["url"], fields={**form["fields"], "file": (sent, b"x")}).status
        assert status == (403 if name is None else 204)
        if name is not None:
            found = s3.head_object(Bucket=bucket, Key=f"in/{name}")
            assert (found["Metadata"]["name"].strip(), found["ContentType"]) == (name, f"text/{name}")
            assert s3.get_object_tagging(Bucket=bucket, Key=f"in/{name}")["TagSet"] == [{"Key": "a ", "Value": " b"}]
