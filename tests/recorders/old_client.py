"""The writes of ``crashed_cluster.py``. It runs with the library of the recorded release, so it uses only names that
all releases up to 0.7.0 have, and imports nothing from ``tests``.

usage: python old_client.py URL
Reads the name of a step from each line of the standard input, and prints the resulting state as one line of JSON.
"""

import hashlib
import json
import sys
from typing import Any

import raftfs

CENTURY_S = 3_153_600_000
FIELDS = {"path", "type", "size", "revision", "modified_ms", "content_type", "metadata", "version_id"}


def content(name: str, size: int) -> bytes:
    return (f"{name}\n".encode() * size)[:size]


def begin(fs: Any) -> None:
    """Write the files that all members, the backup and the replicas have."""
    fs.cluster_configure({"history_age_s": CENTURY_S})
    for name, size in {"empty": 0, "inline": 10, "packed": 20_000, "chunk": 200_000}.items():
        fs.write(f"/unchanged/{name}", content(name, size), parents=True, metadata={"name": name})
    fs.write("/changed/file", b"first", parents=True, content_type="text/plain")
    fs.write("/changed/log", content("log", 70_000))
    for name in ("a", "b", "c", "d"):
        fs.write(f"/changed/doomed-{name}", b"doomed")
        fs.token_create(f"revoked-{name}", ["reader:/"])
    fs.snapshot_create("first")
    fs.mkdir("/versioned")
    if hasattr(fs, "set_bucket"):
        fs.set_bucket("versioned", versioning="Enabled")


def change(fs: Any, name: str) -> None:
    """Send commands whose effect differs between formats."""
    fs.write("/changed/file", name.encode(), metadata={"step": name})
    fs.append("/changed/log", name.encode())
    fs.write(f"/changed/new-{name}", content(name, 100_000))
    fs.set_metadata(f"/changed/new-{name}", {"step": name})
    fs.copy("/unchanged", f"/changed/copy-{name}")
    fs.rename(f"/changed/copy-{name}", f"/changed/moved-{name}")
    fs.remove(f"/changed/doomed-{name}")
    fs.write(f"/versioned/{name}", b"version 1")
    fs.write(f"/versioned/{name}", b"version 2")
    fs.token_create(f"kept-{name}", ["reader:/"])
    fs.token_revoke(f"revoked-{name}")


def fill_log(fs: Any) -> None:
    for number in range(40):
        fs.write(f"/filler/{number}", content("filler", 20_000), parents=True)


def describe(fs: Any) -> dict[str, Any]:
    entries = [fs.stat(entry.path) for entry in fs.list("/", recursive=True)]
    files = [entry.path for entry in entries if entry.type == "file"]
    return {
        "entries": {entry.path: entry.model_dump(mode="json", include=FIELDS) for entry in entries},
        "digests": {path: hashlib.sha256(fs.read(path)).hexdigest() for path in files},
        "tokens": sorted(token.name for token in fs.token_list()),
    }


def main() -> None:
    with raftfs.connect(sys.argv[1]) as fs:
        for line in sys.stdin:
            step = line.strip()
            if step == "begin":
                begin(fs)
            elif step == "fill":
                fill_log(fs)
            else:
                change(fs, step)
            print(json.dumps(describe(fs)), flush=True)


if __name__ == "__main__":
    main()
