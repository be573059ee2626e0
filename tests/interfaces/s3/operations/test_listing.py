"""Object listings, compared with a model of the S3 reference."""

from datetime import UTC, datetime, timedelta
from itertools import product
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftfs.client.checksums import CHECKSUMS_KEY
from raftfs.common.protocol.key_listing import KeyListingEntry
from raftfs.interfaces.s3.operations.listing import object_listing_xml
from raftfs.interfaces.s3.protocol.xml import ListedKey, escape, format_time, format_time_ms
from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.gateway_pair import exchange, signed
from tests.support.s3_errors import error_code

KEYS = ["a-b", "a/b", "a/b-c", "a/c/d", "a0", "b+c d", "b/1", "b/2", "c", "c/", "ü/\U0001f600", "z&<>"]
KEYS.remove("c")  # its path is the directory of "c/"


def expected_names(prefix: str, delimiter: str, after: str) -> list[str]:
    """Return the keys and common prefixes that S3 would list, in order."""
    found = dict[str, None]()
    for key in sorted(KEYS, key=str.encode):
        if key.startswith(prefix):
            begin, is_common, _ = key[len(prefix) :].partition(delimiter) if delimiter else (key, "", "")
            name = prefix + begin + delimiter if is_common else key
            if name.encode() > after.encode() and not (is_common and after.startswith(name)):
                found[name] = None
    return list(found)


def listed_names(page: dict[str, Any]) -> list[str]:
    found = [one["Key"] for one in page.get("Contents", [])]
    return sorted(found + [one["Prefix"] for one in page.get("CommonPrefixes", [])], key=str.encode)


@pytest.fixture
def full(s3: Any, bucket: str) -> str:
    for key in KEYS:
        s3.put_object(Bucket=bucket, Key=key)
    return bucket


def test_listing_matches_the_model_for_any_prefix_delimiter_and_start(s3: Any, full: str) -> None:
    for prefix, delimiter, after in product(
        ("", "a", "a/", "a/b", "c/", "none/", "//"), ("", "/", "b"), ("", "a", "a/", "a/b", "b+", "c/", "zz")
    ):
        query = {"Bucket": full, "Prefix": prefix, "Delimiter": delimiter}
        page = s3.list_objects_v2(**query, StartAfter=after)
        assert listed_names(page) == expected_names(prefix, delimiter, after), (prefix, delimiter, after)
        assert page["KeyCount"] == len(listed_names(page))


@pytest.mark.sample(1)
@pytest.mark.parametrize("call", ["list_objects", "list_objects_v2", "list_object_versions"])
def test_paginated_listing_is_complete_for_any_page_size(s3: Any, full: str, call: str) -> None:
    for delimiter, size in product(("", "/", "b"), (1, 2, 5)):
        pages = s3.get_paginator(call).paginate(Bucket=full, Delimiter=delimiter, PaginationConfig={"PageSize": size})
        found = [
            name
            for page in pages
            for name in listed_names(page | {"Contents": page.get("Versions", page.get("Contents", []))})
        ]
        assert found == expected_names("", delimiter, ""), (delimiter, size)


def test_listing_errors_and_page_size_limits(s3: Any, full: str, endpoint: Endpoint) -> None:
    assert error_code(s3.list_objects_v2, Bucket="none-of-these") == "NoSuchBucket"
    assert error_code(s3.list_objects_v2, Bucket="none-of-these", Prefix="a/") == "NoSuchBucket"
    assert error_code(s3.list_objects_v2, Bucket=full, ContinuationToken="?") == "InvalidArgument"
    assert error_code(s3.list_objects_v2, Bucket=full, ContinuationToken="a+b/") == "InvalidArgument"
    assert listed_names(s3.list_objects_v2(Bucket=full, MaxKeys=0)) == []
    with endpoint.fs.transaction() as changes:
        for number in range(1000):
            changes.write(f"/{full}/many/{number:04}/file", b"", parents=True)
    found = s3.list_objects_v2(Bucket=full, Prefix="many/")
    assert (found["KeyCount"], found["IsTruncated"]) == (1000, False)


def test_object_xml_escapes_the_key_and_checksums_that_any_client_can_store() -> None:
    entry = KeyListingEntry("/b/k", "file", 3, 7, 1_700_000_000_007, {CHECKSUMS_KEY: "3 <\x01 c&c AAAA >"})
    assert object_listing_xml(escape(ListedKey("a&\x01\r")), entry, True) == (
        "<Key>a&amp;&#x1;&#13;</Key><LastModified>2023-11-14T22:13:20.007Z</LastModified>"
        '<ETag>"&lt;\ufffd"</ETag><ChecksumAlgorithm>C&amp;C</ChecksumAlgorithm><ChecksumType>&gt;</ChecksumType>'
        "<Size>3</Size><StorageClass>STANDARD</StorageClass>"
        "<Owner><ID>raftfs</ID><DisplayName>raftfs</DisplayName></Owner>"
    )


@given(st.integers(0, 2**42))
def test_listed_times_are_formatted_like_other_times(ms: int) -> None:
    assert format_time_ms(ms) == format_time(datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=ms))


def test_listings_without_url_encoding_escape_their_keys(s3: Any, bucket: str, endpoint: Endpoint) -> None:
    for key in ("plain", "x&<y>", "z&/file"):
        s3.put_object(Bucket=bucket, Key=key)
    for query in ("delimiter=%2F&list-type=2", "delimiter=%2F&versions="):
        response = exchange(endpoint.url, signed(endpoint, f"/{bucket}?{query}"))
        assert b"<Key>x&amp;&lt;y&gt;</Key>" in response
        assert b"<Prefix>z&amp;/</Prefix>" in response
