"""MinIO's SDK for Python, and MinIO's headers for boto3."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import urllib3
from minio import Minio


def minio_client(url: str, key: str, secret: str) -> Minio:
    """Return a client that does not retry."""
    pool = urllib3.PoolManager(retries=False, timeout=30)
    host = url.removeprefix("http://")
    return Minio(host, access_key=key, secret_key=secret, secure=False, region="us-east-1", http_client=pool)


@contextmanager
def signed_header(s3: Any, name: str, value: str) -> Iterator[None]:
    """Add a header to the requests of a boto3 client."""

    def add_header(request: Any, **_: Any) -> None:
        request.headers[name] = value

    s3.meta.events.register("before-sign.s3", add_header)
    try:
        yield
    finally:
        s3.meta.events.unregister("before-sign.s3", add_header)
