"""Writes and reads the files and versions of a site."""

from msgspec.structs import replace

from raftfs.client import AsyncClient
from raftfs.copying.portable.version_export import export_versions
from tests.copying.replication.bucket_targets import random_bytes
from tests.copying.replication.standby_checker import read_tree

DEEP = "/".join(["d" * 250] * 16)  # 80 bytes short of the path limit
LONG = "/" + "n" * 200


async def read_files(site) -> dict[str, bytes]:
    return {path: entry[3] for path, entry in (await read_tree(site)).items() if entry[0] == "file"}


async def write_long_path(source: AsyncClient) -> None:
    await source.write(f"/a/{DEEP}/small", b"small", parents=True)
    await source.write(f"/a/{DEEP}/large", random_bytes(1))
    await source.rename("/a", LONG)


async def read_histories(site: AsyncClient) -> dict[str, list]:
    """Return the records of all files, with the metadata that determines their ETags."""
    found = {}
    async for history in export_versions(site, all_files=True, chunks=True):
        found[history.path] = [replace(one, metadata=one.stored_metadata, etag="") for one in history.records]
    return found
