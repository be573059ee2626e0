"""Versions that were written before data format 6 have their revisions as IDs, and keep them."""

import asyncio
from pathlib import Path
from typing import Any

from raftfs import AsyncClient
from raftfs.client.options import Options
from raftfs.common.buckets import Versioning
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from raftfs.interfaces.s3.server import S3Config, S3Server
from raftfs.server.state import commands as c
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.operations.versioned_buckets import list_history, put, read


def write_in_format_5(cluster: InProcessCluster) -> list[str]:
    """Log a versioned bucket, two writes, a deletion and the switch. Return the version IDs, newest first."""

    def apply(command: c.Command) -> int:
        now_ms = 1_000 * len(cluster.log.entries)
        result = cluster.log.append("n1", c.encode(c.Envelope(command, now_ms, format=5)))
        assert result.code in (c.Code.OK, c.Code.CREATED, c.Code.REPLACED), result
        return result.revision

    created = apply(c.MakeDirectory("/old"))
    apply(c.SetMetadata("/old", Versioning().switched("Enabled", created).encode()))
    first = apply(c.CommitFile("/old/k", 3, b"one", metadata={"is": "one"}))
    second = apply(c.CommitFile("/old/k", 3, b"two"))
    marker = apply(c.Remove("/old/k"))
    apply(c.SwitchFormat(5, FORMAT_VERSION))
    return [str(marker), str(second), str(first)]


def use_versions(s3: Any, marker: str, second: str, first: str) -> None:
    assert [one[1] for one in list_history(s3, "old")] == [f"-{marker}", second, first]
    s3.delete_object_tagging(Bucket="old", Key="k", VersionId=first)
    assert s3.delete_object(Bucket="old", Key="k", VersionId=marker)["DeleteMarker"]
    assert s3.head_object(Bucket="old", Key="k")["VersionId"] == second
    (new,) = put(s3, "old", "new")
    assert (len(new), read(s3, "old", VersionId=first)) == (32, "one")


async def test_decimal_ids_keep_working_after_the_switch(tmp_path: Path) -> None:
    async with InProcessCluster(tmp_path, nodes=1, version=5) as cluster, AsyncClient(cluster.urls[0]) as fs:
        ids = write_in_format_5(cluster)
        secret = await fs.admin.tokens.create("everything", ["admin:/"], s3=True)
        async with S3Server(S3Config("127.0.0.1:0"), AccessKeyCache(Options((cluster.urls[0],)))) as server:
            s3 = Endpoint(server.url, fs, "everything", secret).client()
            await asyncio.to_thread(use_versions, s3, *ids)
