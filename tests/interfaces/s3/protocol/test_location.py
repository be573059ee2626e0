"""The URL of a new object has the scheme that the client has used."""

import asyncio
from pathlib import Path
from typing import Any

import pytest
import urllib3

from raftfs.common.net.tls import frontend_credentials
from raftfs.config import FrontendTLS
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from raftfs.interfaces.s3.server import S3Config, S3Server
from tests.interfaces.s3.conftest import Endpoint
from tests.system.tls.invalid_certificates import valid_certificate


@pytest.mark.parametrize(
    ("headers", "scheme"),
    [
        ({}, "http"),
        ({"X-Forwarded-Proto": "https, http"}, "https"),
        ({"Forwarded": "for=192.0.2.1;proto=https"}, "https"),
        ({"X-Forwarded-Proto": "javascript"}, "http"),
    ],
)
def test_location_behind_a_proxy(s3: Any, bucket: str, headers: dict[str, str], scheme: str) -> None:
    form = s3.generate_presigned_post(bucket, "k")
    response = urllib3.request("POST", form["url"], fields={**form["fields"], "file": ("f", b"x")}, headers=headers)
    assert response.headers["Location"] == f"{form['url']}/k".replace("http", scheme, 1)


async def test_location_on_a_gateway_with_tls(endpoint: Endpoint, s3: Any, bucket: str, tmp_path: Path) -> None:
    files = valid_certificate(tmp_path / "ca", "gateway")
    config = S3Config("127.0.0.1:0", tls=frontend_credentials(FrontendTLS(cert=files.cert, key=files.key)))
    fields = {**s3.generate_presigned_post(bucket, "k")["fields"], "file": ("f", b"x")}
    async with S3Server(config, AccessKeyCache(endpoint.fs.options)) as server:
        with urllib3.PoolManager(ca_certs=str(files.ca)) as pool:
            response = await asyncio.to_thread(pool.request, "POST", f"{server.url}/{bucket}", fields=fields)
        assert server.url.startswith("https://")
        assert response.headers["Location"] == f"{server.url}/{bucket}/k"
