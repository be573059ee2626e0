"""Builds and reads file trees that cover every attribute that a backup must preserve."""

import random
from pathlib import Path
from typing import Any

from raftfs.client import AsyncClient
from raftfs.client.checksums import without_checksums
from raftfs.models import Entry

CHUNK_BYTES = 4 * 1024 * 1024


async def write_sample_tree(client: AsyncClient, seed: int = 1) -> None:
    """Write a tree with empty directories, metadata, unusual names, duplicates, and empty, small and large files."""
    rng = random.Random(seed)
    await client.mkdir("/empty/inner", parents=True)
    await client.set_metadata("/empty", {"owner": "Jürgen"})
    await client.set_metadata("/", {"root": "yes"})
    for name, data in (
        ("/docs/a.txt", b"alpha"),
        ("/docs/same", b"alpha"),
        ("/docs/nothing", b""),
        ("/docs-2/odd \n\u2028 ünicode'\"", rng.randbytes(20_000)),
        ("/docs/edge", rng.randbytes(32 * 1024)),
        ("/docs/over", rng.randbytes(32 * 1024 + 1)),
        ("/large", rng.randbytes(CHUNK_BYTES + 5)),
    ):
        await client.write(name, data, parents=True, content_type="text/x-test", metadata={"name": str(len(data))})


async def read_tree(client: AsyncClient, top: str = "/", revision: int | None = None) -> dict[str, Any]:
    """Return everything that a restore must reproduce, read with ordinary client calls. A complete restore also
    stores the S3 ETags among the checksums."""
    found: dict[str, Any] = {}
    root = await client.stat(top, at=revision)
    entries: list[Entry] = [root]
    if root.type == "directory":
        entries += [entry async for entry in client.list(top, recursive=True, revision=revision)]
    for entry in entries:
        data = await client.read(entry.path, at=revision) if entry.type == "file" else None
        found[entry.path] = (entry.type, data, entry.content_type, without_checksums(entry.metadata))
    return found


def read_local_files(directory: Path) -> dict[str, bytes]:
    return {str(path.relative_to(directory)): path.read_bytes() for path in directory.rglob("*") if path.is_file()}
