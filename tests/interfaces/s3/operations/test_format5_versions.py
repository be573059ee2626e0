"""Versions on a cluster with data format 5, and their IDs after the switch to format 6."""

import asyncio
from pathlib import Path
from typing import Any

from raftfs import AsyncClient, Client
from raftfs.client.options import Options
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from raftfs.interfaces.s3.server import S3Config, S3Server
from raftfs.server.state.commands import SwitchFormat
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.operations.versioned_buckets import list_history, put, read, set_versioning
from tests.support.s3_errors import error_code


def use_format_5(s3: Any) -> list[str]:
    s3.create_bucket(Bucket="old", ObjectOwnership="ObjectWriter")
    assert s3.get_bucket_ownership_controls(Bucket="old")["OwnershipControls"]["Rules"] == [
        {"ObjectOwnership": "ObjectWriter"}
    ]
    s3.put_object(Bucket="old", Key="k")
    set_versioning(s3, "old", "Enabled")
    first, second, third = put(s3, "old", "one", "two", "three")
    marker = s3.delete_object(Bucket="old", Key="k")["VersionId"]
    assert all(one.isdigit() for one in (first, second, third, marker))
    assert read(s3, "old", VersionId=second) == "two"
    assert error_code(s3.delete_object_tagging, Bucket="old", Key="k", VersionId=first) == "NotImplemented"
    s3.delete_objects(Bucket="old", Delete={"Objects": [{"Key": "k", "VersionId": one} for one in (second, "null")]})
    assert [one[1] for one in list_history(s3, "old")] == [f"-{marker}", third, first]
    return [marker, third, first]


def use_format_6(s3: Any, marker: str, third: str, first: str) -> None:
    assert [one[1] for one in list_history(s3, "old")] == [f"-{marker}", third, first]
    s3.delete_object_tagging(Bucket="old", Key="k", VersionId=first)
    assert s3.delete_object(Bucket="old", Key="k", VersionId=marker)["DeleteMarker"]
    assert s3.head_object(Bucket="old", Key="k")["VersionId"] == third
    (new,) = put(s3, "old", "new")
    assert (len(new), read(s3, "old", VersionId=first)) == (32, "one")


async def test_decimal_ids_keep_working_after_the_switch(tmp_path: Path) -> None:
    async with InProcessCluster(tmp_path, nodes=1, version=5) as cluster, AsyncClient(cluster.urls[0]) as fs:
        secret = await fs.admin.tokens.create("everything", ["admin:/"], s3=True)
        async with S3Server(S3Config("127.0.0.1:0"), AccessKeyCache(Options((cluster.urls[0],)))) as server:
            with Client(cluster.urls[0]) as blocking:
                s3 = Endpoint(server.url, blocking, "everything", secret).client()
            ids = await asyncio.to_thread(use_format_5, s3)
            await cluster.nodes["n1"].service.proposer.propose(SwitchFormat(5, 6))
            await asyncio.to_thread(use_format_6, s3, *ids)
