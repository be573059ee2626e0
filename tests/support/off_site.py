"""The examples of the manual's page on off-site backups, for the tests that run them against MinIO."""

from __future__ import annotations

import json
import ssl
import urllib.request
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

import boto3

from tests.kubernetes.harness import manual
from tests.system.s3_clients import servers

PAGE: Final = "docs/operations/off-site-backup.md"
RESTIC: Final = "Copy the backup directory with restic"
RCLONE: Final = "Stream to a bucket with rclone"
BUCKET: Final = "offsite"
_LOOPBACK: Final = "127.0.0.1"
_EXAMPLE_URL: Final = "https://s3.example.org"


def example(heading: str, containing: str, bucket_url: str | None = None) -> str:
    """Return a code block of the page. One that names the S3 server needs the ``bucket_url`` of the test's own."""
    block = manual.example(heading, containing, PAGE)
    if _EXAMPLE_URL in block:
        assert bucket_url is not None
        block = block.replace(_EXAMPLE_URL, bucket_url)
    return block.replace("BUCKET-KEY", servers.KEY).replace("BUCKET-SECRET", servers.SECRET)


@contextmanager
def bucket(directory: Path, host: str = _LOOPBACK) -> Iterator[str]:
    """Run MinIO with the page's bucket, and yield its URL. ``host`` is an address of this network namespace."""
    directory.mkdir()

    def minio(directory: Path, port: int) -> list[str | Path]:
        # ``running`` connects through loopback. Other machines exist only in a test's own network namespace.
        address = f"{host}:{port}" if host == _LOOPBACK else f":{port}"
        return [address if word == f"{_LOOPBACK}:{port}" else word for word in servers.minio(directory, port)]

    with servers.running(minio, directory) as options:
        with closing(boto3.client("s3", **options)) as s3:
            s3.create_bucket(Bucket=BUCKET)
        yield options["endpoint_url"].replace(_LOOPBACK, host)


def reported_revision(cluster_url: str, admin_token: str, tls: ssl.SSLContext | None = None) -> int:
    """Return the revision of the backup that the dashboard shows as the last one."""
    request = urllib.request.Request(f"{cluster_url}/v1/backups", headers={"Authorization": f"Bearer {admin_token}"})
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls))
    with opener.open(request, timeout=60) as response:
        return json.load(response)["backups"][0]["revision"]
