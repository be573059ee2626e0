"""What the archives ``release-*.tar.xz`` contain, and how their recorder and their tests describe a cluster."""

from pathlib import Path
from typing import Any

from raftfs.client import Client

CLUSTER_ID = "recorded"


def archive_path(release: str) -> Path:
    return Path(__file__).parent / f"release-{release}.tar.xz"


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
FORMAT_6_CONTENTS = {"/versioned/file": b"version 3", "/versioned/public": b"public"}
FORMAT_8_CONTENTS = {"/expendable/largest-inline": pattern("largest inline", 65_535)}
FORMAT_10_CONTENTS = {"/public/moved/ended": b"ended", "/public/restored/kept": b"kept"}
FORMAT_11_CONTENTS = {"/sets/current/new": b"new", "/sets/open": b"open", "/sets/denied": b"denied"}
USER_SECRET = "the secret of the user"
ACCOUNT_SECRET = "the secret of the account"
DENIED_USER = "_a+b"
"""Since format 7: one policy of this user lets it write its own directory, and another denies that."""


def describe_tree(fs: Client) -> list[dict[str, Any]]:
    """Return the attributes of all entries, as JSON."""
    return [fs.stat(entry.path).model_dump(mode="json") for entry in fs.list("/", recursive=True)]


def describe_configuration(fs: Client) -> dict[str, Any]:
    """Return everything else that the cluster stores, as JSON. Omits what changes as time passes."""
    models = {
        "settings": [fs.admin.cluster.settings()],
        "history": fs.history.list("/history/file").versions,
        "snapshots": fs.snapshots.list(),
        "rules": fs.admin.lifecycle.show("/history").rules,
        "lock_configs": fs.admin.retention.show_all(),
        "quotas": fs.admin.quotas.list(),
        "shares": fs.shares.list(),
        "tokens": fs.admin.tokens.list(),
        "bindings": fs.admin.bindings.list(),
    }
    described = {name: [model.model_dump(mode="json") for model in each] for name, each in models.items()}
    for token in described["tokens"]:
        token["last_used_ms"] = None  # a node stores it with a delay
    return {**described, "cors": fs.admin.cluster.cors()}


def describe_format_6(fs: Client) -> dict[str, Any]:
    """Return what format 6 added, as JSON."""
    models = {
        "buckets": [fs.buckets.show("versioned")],
        "versions": fs.history.list("/versioned/file").versions,
        "markers": fs.history.list("/versioned/deleted").removals,
        "history_policies": fs.admin.history_policies.list(),
        "policies": fs.admin.policies.list(),
        "users": fs.admin.users.list(),
        "service_accounts": fs.admin.service_accounts.list("user"),
    }
    described = {name: [model.model_dump(mode="json") for model in each] for name, each in models.items()}
    return {**described, "bucket_policy": fs.buckets.show_policy("versioned")}
