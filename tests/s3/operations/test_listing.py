"""Object listings, compared with a model of the S3 reference."""

from __future__ import annotations

from itertools import product
from typing import Any

import pytest

from tests.s3.conftest import Endpoint
from tests.s3.operations.test_objects import code

KEYS = ["a-b", "a/b", "a/b-c", "a/c/d", "a0", "b+c d", "b/1", "b/2", "c", "c/", "ü/\U0001f600", "z&<>"]
KEYS.remove("c")  # its path is the directory of "c/"


def expected(prefix: str, delimiter: str, after: str) -> list[str]:
    """Return the keys and common prefixes that S3 would list, in order."""
    found = dict[str, None]()
    for key in sorted(KEYS, key=str.encode):
        if key.startswith(prefix):
            begin, is_common, _ = key[len(prefix) :].partition(delimiter) if delimiter else (key, "", "")
            shown = prefix + begin + delimiter if is_common else key
            if shown.encode() > after.encode() and not (is_common and after.startswith(shown)):
                found[shown] = None
    return list(found)


def shown(page: dict[str, Any]) -> list[str]:
    found = [one["Key"] for one in page.get("Contents", [])]
    return sorted(found + [one["Prefix"] for one in page.get("CommonPrefixes", [])], key=str.encode)


@pytest.fixture
def full(s3: Any, bucket: str) -> str:
    for key in KEYS:
        s3.put_object(Bucket=bucket, Key=key)
    return bucket


def test_any_list(s3: Any, full: str) -> None:
    for prefix, delimiter, after in product(
        ("", "a", "a/", "a/b", "c/", "none/", "//"), ("", "/", "b"), ("", "a", "a/", "a/b", "b+", "c/", "zz")
    ):
        asked = {"Bucket": full, "Prefix": prefix, "Delimiter": delimiter}
        page = s3.list_objects_v2(**asked, StartAfter=after)
        assert shown(page) == expected(prefix, delimiter, after), (prefix, delimiter, after)
        assert page["KeyCount"] == len(shown(page))


@pytest.mark.parametrize("call", ["list_objects", "list_objects_v2", "list_object_versions"])
def test_pages(s3: Any, full: str, call: str) -> None:
    for delimiter, size in product(("", "/", "b"), (1, 2, 5)):
        pages = s3.get_paginator(call).paginate(
            Bucket=full, Delimiter=delimiter, PaginationConfig={"PageSize": size}
        )  # fmt: skip
        found = [
            name
            for page in pages
            for name in shown(page | {"Contents": page.get("Versions", page.get("Contents", []))})
        ]
        assert found == expected("", delimiter, ""), (delimiter, size)


def test_what_is_no_list(s3: Any, full: str, endpoint: Endpoint) -> None:
    assert code(s3.list_objects_v2, Bucket="none-of-these") == "NoSuchBucket"
    assert code(s3.list_objects_v2, Bucket="none-of-these", Prefix="a/") == "NoSuchBucket"
    assert code(s3.list_objects_v2, Bucket=full, ContinuationToken="?") == "InvalidArgument"
    assert shown(s3.list_objects_v2(Bucket=full, MaxKeys=0)) == []
    with endpoint.fs.transaction() as changes:
        for number in range(1000):
            changes.write(f"/{full}/many/{number:04}/file", b"", parents=True)
    found = s3.list_objects_v2(Bucket=full, Prefix="many/")
    assert (found["KeyCount"], found["IsTruncated"]) == (1000, False)
