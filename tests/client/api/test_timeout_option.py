"""``timeout`` also limits the requests with which a large write is prepared."""

import asyncio
import socket
from pathlib import Path

from raftfs import AsyncClient, errors, limits


async def test_large_writes_time_out_at_a_silent_server(tmp_path: Path) -> None:
    large = bytes(limits.UPLOADS_TOGETHER_BYTES_MAX)
    with (tmp_path / "large").open("wb") as file:
        file.truncate(limits.CLIENT_COMPARED_BYTES_MIN)

    async def commit(data: bytes) -> None:
        async with fs.transaction(timeout=0.3) as tx:
            tx.write("/f", data)

    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"http://127.0.0.1:{silent.getsockname()[1]}"
        async with AsyncClient(url, deadline_s=3600) as fs, asyncio.timeout(30):
            results = await asyncio.gather(
                commit(large),
                commit(bytes(limits.INLINE_BYTES_MAX + 1)),
                fs.compose("/f", [large], timeout=0.3),
                fs.put(tmp_path / "large", "/f", timeout=0.3),
                fs.write("/d/f", iter([large]), timeout=0.3),
                return_exceptions=True,
            )
    assert all(isinstance(result, errors.DeadlineExceeded | errors.Unavailable) for result in results), results
