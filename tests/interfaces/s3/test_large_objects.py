"""An object of more than 5 GiB, and a listing of 100,000 keys."""

import hashlib
import io
import time
from random import Random
from typing import Any

import pytest
from boto3.s3.transfer import TransferConfig

from tests.interfaces.s3.conftest import Endpoint

pytestmark = pytest.mark.deep

SIZE = (5 << 30) + 12345
KEYS = [f"{folder:02}/{number:04}" for folder in range(100) for number in range(1000)]


class LargeStream(io.RawIOBase):
    """A stream of ``SIZE`` bytes in which every MiB is different."""

    def __init__(self) -> None:
        self.remaining, self.digest = SIZE, hashlib.md5(usedforsecurity=False)
        self._random, self._block = Random(1), Random(2).randbytes(1 << 20)

    def readable(self) -> bool:
        return True

    def read(self, size: int = -1) -> bytes:
        size = self.remaining if size < 0 else min(size, self.remaining)
        found = bytearray()
        while len(found) < size:
            found += (self._random.randbytes(16) + self._block[16:])[: size - len(found)]
        self.remaining -= size
        self.digest.update(found)
        return bytes(found)


def test_object_over_5_gib_can_be_uploaded_read_and_copied(s3: Any, bucket: str) -> None:
    source, digest = LargeStream(), hashlib.md5(usedforsecurity=False)
    s3.upload_fileobj(source, bucket, "much", Config=TransferConfig(multipart_chunksize=64 << 20, max_concurrency=3))
    found = s3.get_object(Bucket=bucket, Key="much")
    assert found["ContentLength"] == SIZE
    for piece in found["Body"].iter_chunks(1 << 20):
        digest.update(piece)
    assert digest.digest() == source.digest.digest()
    started = time.monotonic()
    s3.copy({"Bucket": bucket, "Key": "much"}, bucket, "again", Config=TransferConfig(multipart_chunksize=1 << 30))
    assert time.monotonic() - started < 20  # no data is transferred
    assert s3.head_object(Bucket=bucket, Key="again")["ContentLength"] == SIZE
    for key in ("much", "again"):
        s3.delete_object(Bucket=bucket, Key=key)


def test_listing_100000_keys_is_complete_and_partial_listings_are_fast(
    s3: Any, bucket: str, endpoint: Endpoint
) -> None:
    for begin in range(0, len(KEYS), 1000):
        endpoint.fs.mkdir(f"/{bucket}/{KEYS[begin][:2]}")
        with endpoint.fs.transaction() as change:
            for key in KEYS[begin : begin + 1000]:
                change.write(f"/{bucket}/{key}", b"x")
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket)
    assert [found["Key"] for page in pages for found in page["Contents"]] == KEYS
    started = time.monotonic()
    assert len(s3.list_objects_v2(Bucket=bucket, Delimiter="/")["CommonPrefixes"]) == 100
    assert s3.list_objects_v2(Bucket=bucket, StartAfter="99/0997")["KeyCount"] == 2
    assert time.monotonic() - started < 1  # neither listing reads the keys that it skips
