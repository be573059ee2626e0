"""A reader that follows only docs/design/backup-format.md gets from real backups what the cluster had."""

import ast
import base64
import json
import random
import tarfile
from pathlib import Path
from typing import Any

import pyrage
import pytest

from raftfs import ObjectLockRequest, Slice
from raftfs.client import AsyncClient
from raftfs.copying import backup
from raftfs.models import Entry
from raftfs.models.buckets import HistoryPolicy
from tests.copying.backup import independent_reader
from tests.copying.backup.builders import CHUNK_BYTES, write_sample_tree
from tests.copying.backup.independent_reader import Backup, CorruptBackup, Line, Tree, manifests
from tests.copying.portable.conftest import Clusters
from tests.system.recovery.responses import fingerprint

PATHS_WITH_VERSIONS = ("/bucket/deleted", "/bucket/key", "/wiki/page", "/worm/held")


def describe_entry(entry: Entry, data: bytes | None) -> dict[str, Any]:
    return {
        "data": None if data is None else fingerprint(data),
        "size": 0 if data is None else entry.size,
        "times": (entry.created_ms, entry.modified_ms),
        "content_type": entry.content_type,
        "metadata": entry.metadata,
        "author": entry.author and entry.author.name,
        "public": entry.public,
    }


def describe_fields(fields: Line, data: bytes | None) -> dict[str, Any]:
    return {
        "data": None if data is None else fingerprint(data),
        "size": fields.get("size", 0),
        "times": (fields["created_ms"], fields["modified_ms"]),
        "content_type": fields.get("content_type"),
        "metadata": fields.get("metadata", {}),
        "author": fields.get("author", {}).get("name"),
        "public": fields.get("public", False),
    }


async def tree_in_cluster(fs: AsyncClient, revision: int | None = None) -> dict[str, Any]:
    listed = [entry.path async for entry in fs.list("/", recursive=True, revision=revision)]
    found = {}
    for path in ["/", *listed]:
        entry = await fs.stat(path, at=revision, author=True)
        data = await fs.read(path, at=revision) if entry.type == "file" else None
        found[path] = describe_entry(entry, data)
    return found


def tree_in_backup(saved: Backup, tree: Tree) -> dict[str, Any]:
    return {
        path: describe_fields(line, saved.read(line) if line["type"] == "file" else None) for path, line in tree.items()
    }


async def versions_in_cluster(fs: AsyncClient, path: str) -> list[dict[str, Any]]:
    found = []
    for version in reversed((await fs.history.list(path)).versions):
        fields = describe_entry(version, await fs.read(path, at=version.at))
        found.append(fields | {"ended_ms": version.ended_ms, "is_current": version.until is None})
    return found


def versions_in_backup(saved: Backup, lines: list[Line]) -> list[dict[str, Any]]:
    found = []
    for line in lines:
        record = line["record"]
        if not record.get("is_marker"):
            fields = describe_fields(record, saved.read(line))
            found.append(fields | {"ended_ms": record.get("ended_ms"), "is_current": record.get("is_current", False)})
    return found


async def describe_cluster(fs: AsyncClient) -> dict[str, Any]:
    return {
        "tree": await tree_in_cluster(fs),
        "snapshots": {one.name: await tree_in_cluster(fs, one.revision) for one in await fs.snapshots.list()},
        "versions": {path: await versions_in_cluster(fs, path) for path in PATHS_WITH_VERSIONS},
    }


def describe_backup(saved: Backup) -> dict[str, Any]:
    return {
        "tree": tree_in_backup(saved, saved.tree),
        "snapshots": {name: tree_in_backup(saved, tree) for name, tree in saved.snapshots().items()},
        "versions": {path: versions_in_backup(saved, lines) for path, lines in saved.versions.items()},
    }


async def fill(fs: AsyncClient) -> None:
    await write_sample_tree(fs)
    await fs.buckets.create("bucket", versioning="Enabled")
    await fs.write("/bucket/key", random.Random(2).randbytes(100_000), metadata={"state": "draft"})
    await fs.write("/bucket/deleted", b"only an old version")
    await fs.mkdir("/wiki")
    await fs.admin.history_policies.set("/wiki", HistoryPolicy(versions=50))
    await fs.write("/wiki/page", b"one")
    await fs.snapshots.create("first")

    await fs.write("/bucket/key", b"second", content_type="text/plain", public=True)
    await fs.remove("/bucket/deleted")
    await fs.write("/wiki/page", b"two")
    await fs.mkdir("/worm")
    await fs.admin.retention.enable("/worm")
    await fs.write("/worm/held", b"held", object_lock=ObjectLockRequest(legal_hold=True))
    await fs.snapshots.create("at-the-first-backup")


async def change(fs: AsyncClient) -> None:
    await fs.write("/bucket/key", b"third")
    await fs.rename("/docs", "/archive")
    await fs.remove("/empty", recursive=True)
    await fs.write("/empty", b"was a directory")
    await fs.snapshots.create("between-the-backups")
    await fs.compose("/large", [Slice("/large", 0, 10), b"patch", Slice("/large", 15)], in_place=True)
    await fs.set_metadata("/archive/same", {"changed": "yes"})


async def test_full_and_incremental_backups_are_read_back(tmp_path: Path, clusters: Clusters) -> None:
    key = pyrage.x25519.Identity.generate()
    fs = await clusters.start("cluster", backup_recipients=[str(key.to_public())])
    await fill(fs)
    await backup.create(fs, tmp_path / "backups")
    before = await describe_cluster(fs)
    await change(fs)
    secret = await fs.admin.tokens.create("app", ["reader:/"], s3=True)
    created = await backup.create(fs, tmp_path / "backups")
    assert created.full_reason == ""

    full, incremental = map(Backup, manifests(tmp_path / "backups"))
    assert describe_backup(full) == before
    assert describe_backup(incremental) == await describe_cluster(fs)

    history = await fs.history.list("/bucket/deleted")
    version, marker = (line["record"] for line in incremental.versions["/bucket/deleted"])
    assert version["version_id"] == history.versions[0].version_id
    assert (marker["is_marker"], marker["version_id"]) == (True, history.removals[0].version_id)
    assert incremental.versions["/worm/held"][0]["record"]["lock"] == {"legal_hold": True}
    secrets = json.loads(pyrage.decrypt(base64.b64decode(incremental.documents["secrets"]["data"]), [key]))
    assert secret in secrets["tokens"][0].values()


async def test_extracted_tar_backup_with_a_long_chunk_list_is_read_back(tmp_path: Path, client: AsyncClient) -> None:
    data = random.Random(3).randbytes(CHUNK_BYTES)
    await client.write("/piece", data)
    await client.compose("/huge", ["/piece"] * 1001)
    await backup.create_tar_file(client, tmp_path / "backup.tar")
    with tarfile.open(tmp_path / "backup.tar") as archive:
        archive.extractall(tmp_path / "extracted", filter="data")

    (saved,) = map(Backup, manifests(tmp_path / "extracted"))
    assert saved.read(saved.tree["/piece"]) == data
    assert saved.tree["/huge"]["more"]
    assert saved.tree["/huge"]["chunks"] == saved.tree["/piece"]["chunks"] * 1001


async def test_second_copy_of_a_segment_replaces_the_first(tmp_path: Path, client: AsyncClient) -> None:
    await client.write("/file", b"data")
    await backup.create(client, tmp_path / "backups")
    (manifest,) = manifests(tmp_path / "backups")
    segment = json.loads(manifest.read_bytes().splitlines()[1])
    first, second = (tmp_path / "backups" / "objects" / digest[:2] / digest for digest in segment["objects"])

    first.write_bytes(b"corrupt")
    saved = Backup(manifest)
    assert saved.read(saved.tree["/file"]) == b"data"
    second.unlink()
    with pytest.raises(CorruptBackup, match="both copies"):
        Backup(manifest)


def test_reader_imports_nothing_of_raftfs() -> None:
    nodes = list(ast.walk(ast.parse(Path(independent_reader.__file__).read_text(encoding="utf-8"))))
    modules = {node.module for node in nodes if isinstance(node, ast.ImportFrom)}
    modules |= {name.name for node in nodes if isinstance(node, ast.Import) for name in node.names}
    assert modules == {"blake3", "collections", "collections.abc", "json", "pathlib", "typing"}
