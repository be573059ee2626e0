"""Workers that start one after another, and put objects with boto3 and its retries."""

import os
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from typing import Final, NamedTuple

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from bench.open_loop import Outcome, Record
from bench.servers import Endpoint
from bench.signing import BUCKET

_ATTEMPTS: Final = 3  # as in the AWS CLI
_OFFSETS: Final = 1024 * 1024  # each put starts elsewhere in the same random bytes, so that none is deduplicated


class Puts(NamedTuple):
    """A record spans all attempts of a put. Times are those of ``time.monotonic``."""

    started_s: float
    records: list[Record]
    retries: int


def run_workers(endpoint: Endpoint, count: int, size: int, ramp_s: float, seconds: float) -> Puts:
    """Start ``count`` workers within ``ramp_s``. Each sends its next put when the previous one has ended."""
    config = Config(retries={"mode": "standard", "total_max_attempts": _ATTEMPTS}, max_pool_connections=count)
    session = boto3.Session(endpoint.access_key, endpoint.secret_key, region_name="us-east-1")
    s3 = session.client("s3", endpoint_url=endpoint.url, config=config)
    attempts: list[None] = []
    s3.meta.events.register("before-send", lambda **_: attempts.append(None))
    data = os.urandom(size + _OFFSETS)
    records: list[Record] = []
    started_s = time.monotonic()

    def work(number: int) -> None:
        time.sleep(ramp_s * number / count)
        for offset in range(number, _OFFSETS, count):
            sent_s = time.monotonic()
            if sent_s > started_s + seconds:
                return
            try:
                s3.put_object(Bucket=BUCKET, Key=f"new/{offset}", Body=data[offset : offset + size])
            except ClientError as error:
                records.append(Record(sent_s, time.monotonic(), Outcome.REJECTED, str(error)))
            except BotoCoreError as error:
                records.append(Record(sent_s, time.monotonic(), Outcome.FAILED, str(error)))
            else:
                records.append(Record(sent_s, time.monotonic(), Outcome.COMPLETED))

    with _rare_thread_switches(), closing(s3), ThreadPoolExecutor(count) as pool:
        list(pool.map(work, range(count)))
    return Puts(started_s, records, len(attempts) - len(records))


@contextmanager
def _rare_thread_switches() -> Iterator[None]:
    """A thread that waits for the GIL wakes up once per switch interval. At the default of 5 ms, hundreds of them
    saturate the generator's core, and leave the servers idle."""
    before_s = sys.getswitchinterval()
    sys.setswitchinterval(1.0)
    try:
        yield
    finally:
        sys.setswitchinterval(before_s)
