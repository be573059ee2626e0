"""The limit on the memory of the objects that the S3 gateway stores with one request."""

from __future__ import annotations

import random
from contextlib import ExitStack
from typing import Any

import pytest

from raftfs import limits
from raftfs.common.limit_waits import wait_totals_s
from raftfs.common.net import client_pace
from tests.interfaces.s3.conftest import Endpoint
from tests.support.clusters import wait_until
from tests.support.slow_http import start_request

DATA = random.Random(1).randbytes(limits.CHUNK_BYTES)
SENT_AT_ONCE = 300_000


def test_puts_beyond_the_memory_wait_and_are_stored(
    endpoint: Endpoint, s3: Any, bucket: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("SLOW_CLIENT_S", "STEADY_CLIENT_S", "STEADY_CLIENT_PAUSE_S_MAX"):
        monkeypatch.setattr(client_pace, name, 600.0)  # a slow client would lose its memory
    signer = endpoint.client(signature_version="s3v4")
    url = signer.generate_presigned_url("put_object", Params={"Bucket": bucket, "Key": "a"})
    before_s = wait_totals_s()["s3_body_memory"]
    s3.put_object(Bucket=bucket, Key="a", Body=DATA[1:])
    assert wait_totals_s()["s3_body_memory"] == before_s
    with ExitStack() as stack:
        count = limits.BUFFERED_BODIES_BYTES_MAX // len(DATA) + 1
        uploads = [start_request(stack, "PUT", url, {}, len(DATA)) for _ in range(count)]
        for upload in uploads:
            upload.send(DATA[:SENT_AT_ONCE])
        wait_until("a wait for memory", lambda: wait_totals_s()["s3_body_memory"] > before_s)
        for upload in uploads[:-1]:
            upload.close()
        uploads[-1].send(DATA[SENT_AT_ONCE:])
        assert uploads[-1].getresponse().status == 200
    assert s3.get_object(Bucket=bucket, Key="a")["Body"].read() == DATA
