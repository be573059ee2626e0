"""A write with Raftfs-In-Place keeps the file's identity, and is an ordinary write before data format 6."""

import random
from pathlib import Path

import msgspec

from raftfs import AsyncClient, Slice, limits
from raftfs.server.chunks import hash_chunk
from raftfs.server.state.tables.idempotency import load_stored_result
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.api.calls import ApiDriver


async def test_writes_of_every_size_keep_the_identity(tmp_path: Path) -> None:
    rng = random.Random(1)
    async with InProcessCluster(tmp_path, nodes=1) as cluster, AsyncClient(cluster.urls) as fs:
        first = await fs.write("/f", b"")
        written = []
        for size in (1, limits.INLINE_FILE_BYTES_MAX + 1, limits.CHUNK_BYTES + 1):
            written.append(await fs.write("/f", rng.randbytes(size), in_place=True))
        written.append(await fs.compose("/f", [b"patch", Slice("/f", 5)], in_place=True))
        written.append(await fs.stat("/f"))
        for entry in written:
            assert entry.file_id == first.file_id
        replaced = await fs.compose("/f", [Slice("/f")])
        assert replaced.file_id == replaced.revision
        assert (await fs.stat("/")).file_id is None


async def test_header_is_no_part_of_the_fingerprint(api: ApiDriver) -> None:
    first = await api.send("PUT", "/v1/files/f", b"data", Idempotency_Key="k")
    retry = await api.send("PUT", "/v1/files/f", b"data", Idempotency_Key="k", Raftfs_In_Place="true")
    assert (retry.json, retry.headers["Idempotent-Replayed"]) == (first.json, "true")
    assert (await api.send("PUT", "/v1/files/f", b"data", Raftfs_In_Place="yes")).status == 400


async def test_compose_has_the_fingerprint_of_format_5(api: ApiDriver, cluster: InProcessCluster) -> None:
    body = {"path": "/f", "parts": [{"text": "a"}]}
    await api.send("POST", "/v1/compose", body, Idempotency_Key="k", Raftfs_In_Place="true")
    command = ["CommitFile", "/f", 0, None, None, "application/octet-stream", {}, None, False, False, [], None]
    fingerprint, _ = cluster.nodes["n1"].service.reader.run_query(load_stored_result, "k")
    assert fingerprint == hash_chunk(msgspec.msgpack.encode((command, [b"a"])))
