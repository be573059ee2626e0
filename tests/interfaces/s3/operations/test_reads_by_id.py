"""The nodes resolve version IDs and find delete markers within the read itself."""

import os
from typing import Any

import pytest
from botocore.exceptions import ClientError

from raftfs.client.gateway_client import GatewayClient
from raftfs.errors import Forbidden, NotFound
from tests.interfaces.s3.conftest import Endpoint


@pytest.fixture
def key(s3: Any, bucket: str) -> dict[str, str]:
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    return {"Bucket": bucket, "Key": "d/k"}


async def test_download_of_an_old_version_resumes(endpoint: Endpoint, s3: Any, bucket: str, key) -> None:
    data = os.urandom(100_000)
    old = s3.put_object(**key, Body=data)["VersionId"]
    s3.put_object(**key, Body=b"new")
    s3.put_object_tagging(**key, VersionId=old, Tagging={"TagSet": [{"Key": "a", "Value": "1"}]})
    async with GatewayClient._from_options(endpoint.fs.options) as store:
        opened = await store.open_version_download(f"/{bucket}/d/k", old, None)
        await opened.download.aclose()  # drops the response, so the data needs a new request
        assert await opened.download.read_all() == data
        assert opened.entry.metadata["s3:tags"] == "a=1"
        with pytest.raises(NotFound):
            await store.stat_version(f"/{bucket}/d/other", old)


@pytest.mark.parametrize("actions", ["get", "get,list-versions", "list,list-versions"])
async def test_old_data_needs_get_versions(endpoint: Endpoint, s3: Any, bucket: str, key, actions: str) -> None:
    old = s3.put_object(**key, Body=b"old")["VersionId"]
    s3.put_object(**key, Body=b"new")
    token = endpoint.fs.admin.tokens.create(bucket, [f"{actions}:/{bucket}"])
    async with GatewayClient(endpoint.fs.options.endpoints, token=token) as store:
        with pytest.raises(Forbidden):
            await store.open_version_download(f"/{bucket}/d/k", old, None)


def test_marker_is_found_behind_many_removals_of_its_directory(endpoint: Endpoint, s3: Any, bucket: str, key) -> None:
    s3.put_object(**key)
    marker = s3.delete_object(**key)["VersionId"]
    for _ in range(200):  # more than the node searches on its event loop
        endpoint.fs.mkdir(f"/{bucket}/d")
        endpoint.fs.rmdir(f"/{bucket}/d")
    with pytest.raises(ClientError) as caught:
        s3.head_object(**key)
    assert caught.value.response["ResponseMetadata"]["HTTPHeaders"]["x-amz-version-id"] == marker
