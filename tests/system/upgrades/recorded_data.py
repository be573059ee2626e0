"""What ``release-0.2.0.tar.xz`` contains, and how its recorder and its tests describe a cluster."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from raftfs.client import Client

ARCHIVE = Path(__file__).parent / "release-0.2.0.tar.xz"
CLUSTER_ID = "recorded"


def pattern(name: str, size: int) -> bytes:
    """Return bytes that compress well, but differ between names and between the chunks of a file."""
    blocks = (f"{name} {number:04}\n".encode().ljust(4096, b".") for number in range(size // 4096 + 1))
    return b"".join(blocks)[:size]


CONTENTS = {
    "/files/empty": b"",
    "/files/inline": b"inline",
    "/files/packed": pattern("packed", 20_000),
    "/files/chunk": pattern("chunk", 200_000),
    "/files/chunks": pattern("chunks", 9_000_000),
    "/files/copy": pattern("chunks", 9_000_000),
    "/files/appended": pattern("appended", 50_000) + b"tail",
    "/files/patched": b"patchnew" + pattern("patched", 100_000)[8:],
    "/files/\u00e9 %": b"name",
    "/history/file": b"third",
    "/history/signed": b"by a session",
    "/locked/default": b"default",
    "/locked/compliance": b"compliance",
    "/locked/held": b"held",
}


def describe_tree(fs: Client) -> list[dict[str, Any]]:
    """Return the attributes of all entries, as JSON."""
    return [fs.stat(entry.path).model_dump(mode="json") for entry in fs.list("/", recursive=True)]


def describe_configuration(fs: Client) -> dict[str, Any]:
    """Return everything else that the cluster stores, as JSON. Omits what changes as time passes."""
    models = {
        "settings": [fs.cluster_settings()],
        "history": fs.history("/history/file").versions,
        "snapshots": fs.snapshot_list(),
        "rules": fs.lifecycle("/history").rules,
        "lock_configs": fs.object_lock_configs(),
        "quotas": fs.quota_list(),
        "shares": fs.shares(),
        "tokens": fs.token_list(),
        "bindings": fs.binding_list(),
    }
    described = {name: [model.model_dump(mode="json") for model in each] for name, each in models.items()}
    return {**described, "cors": fs.cluster_cors()}
