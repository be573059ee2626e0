"""The examples of the manual's page on off-site backups, for the tests that run them against MinIO."""

import json
import os
import ssl
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

import boto3

from tests.kubernetes.harness import manual
from tests.system.s3_clients import servers
from tests.system.s3_clients.conftest import CLIENTS_DIR

PAGE: Final = "docs/operations/off-site-backup.md"
RESTIC: Final = "Copy the backup directory with restic"
RCLONE: Final = "Stream to a bucket with rclone"
BUCKET: Final = "offsite"
_LOOPBACK: Final = "127.0.0.1"
_KEY: Final = "offsite"
_SECRET: Final = "offsite-secret"
_EXAMPLE_URL: Final = "https://s3.example.org"


def example(heading: str, containing: str, bucket_url: str | None = None, page: str = PAGE) -> str:
    """Return a code block of the page. One that names the S3 server needs the ``bucket_url`` of the test's own."""
    block = manual.example(heading, containing, page)
    if _EXAMPLE_URL in block:
        assert bucket_url is not None
        block = block.replace(_EXAMPLE_URL, bucket_url)
    return block.replace("BUCKET-KEY", _KEY).replace("BUCKET-SECRET", _SECRET)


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
        _create_key(directory, options["endpoint_url"])
        yield options["endpoint_url"].replace(_LOOPBACK, host)


def _create_key(directory: Path, url: str) -> None:
    """The recipes' key has only the permissions that the page names."""
    statement = {
        "Effect": "Allow",
        "Action": ["s3:ListBucket", "s3:GetObject", "s3:PutObject", "s3:DeleteObject"],
        "Resource": [f"arn:aws:s3:::{BUCKET}", f"arn:aws:s3:::{BUCKET}/*"],
    }
    policy = directory / "policy.json"
    policy.write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    environment = {
        "HOME": str(directory),
        "PATH": os.environ["PATH"],
        "MC_UPDATE": "off",
        "MC_HOST_minio": url.replace("://", f"://{servers.KEY}:{servers.SECRET}@"),
    }
    command = [CLIENTS_DIR / "mc/bin/mc", "admin", "user", "svcacct", "add", "minio", servers.KEY]
    options = ["--access-key", _KEY, "--secret-key", _SECRET, "--policy", policy]
    subprocess.run([*command, *options], env=environment, stdout=subprocess.DEVNULL, check=True)


def reported_revision(cluster_url: str, admin_token: str, tls: ssl.SSLContext | None = None) -> int:
    """Return the revision of the backup that the dashboard shows as the last one."""
    request = urllib.request.Request(f"{cluster_url}/v1/backups", headers={"Authorization": f"Bearer {admin_token}"})
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls))
    with opener.open(request, timeout=60) as response:
        return json.load(response)["backups"][0]["revision"]
