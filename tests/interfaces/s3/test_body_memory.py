"""The limit on the memory of the objects that the S3 gateway stores with one request."""

import asyncio
import random
from typing import Any

import pytest

from raftfs import limits
from raftfs.common.limit_waits import wait_totals_s
from raftfs.common.net.memory_budget import Reservation
from raftfs.interfaces.s3.operations.writing import _body_memory
from tests.support.clusters import wait_until

DATA = random.Random(1).randbytes(2_000_000)


@pytest.mark.deep
def test_put_waits_for_memory_and_is_streamed_if_none_becomes_free(s3: Any, bucket: str) -> None:
    before_s = wait_totals_s()["s3_body_memory"]
    s3.put_object(Bucket=bucket, Key="a", Body=DATA + b"older")
    assert wait_totals_s()["s3_body_memory"] == before_s
    wait_until("free memory", lambda: _body_memory.is_unused)
    with Reservation(_body_memory) as other_requests:
        assert asyncio.run(other_requests.try_acquire(limits.BUFFERED_BODIES_BYTES_MAX))
        s3.put_object(Bucket=bucket, Key="a", Body=DATA)
    assert wait_totals_s()["s3_body_memory"] > before_s
    assert s3.get_object(Bucket=bucket, Key="a")["Body"].read() == DATA
