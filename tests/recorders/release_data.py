"""Records a node's data directory after a crash and after a shutdown, and two backups, for ``test_recorded_data.py``.

usage: python -m tests.recorders.release_data
"""

from __future__ import annotations

import asyncio
import json
import tarfile
import tempfile
from pathlib import Path

import raftfs
from raftfs import LifecycleRule, Slice, backup
from raftfs.client import AsyncClient, Client
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.testing import LocalCluster
from tests.support.clusters import wait_until
from tests.support.issuer import Issuer
from tests.system.upgrades.recorded_data import (
    ARCHIVE,
    CLUSTER_ID,
    CONTENTS,
    describe_configuration,
    describe_tree,
    pattern,
)

CENTURY_S = 3_153_600_000
YEAR_2200_MS = 7_258_118_400_000


def write_files(fs: Client) -> None:
    fs.cluster_configure({"history_age_s": CENTURY_S, "history_versions": 50})  # the data must not age
    for name in ("empty", "inline", "packed", "chunk", "chunks", "\u00e9 %"):
        fs.write(f"/files/{name}", CONTENTS[f"/files/{name}"], parents=True, metadata={"name": name})
    fs.write("/files/appended", pattern("appended", 50_000))
    fs.append("/files/appended", b"tail")
    fs.write("/files/patched", pattern("patched", 100_000))
    fs.compose("/files/patched", [Slice("/files/patched", 0, 5), b"new", Slice("/files/patched", 8)])
    fs.copy("/files/chunks", "/files/copy")
    fs.mkdir("/files/directory")
    fs.write("/history/draft", b"first", parents=True, content_type="text/plain")
    fs.snapshot_create("first")
    fs.rename("/history/draft", "/history/file")
    fs.write("/history/file", b"second")
    fs.write("/history/file", b"third")
    fs.write("/history/deleted", pattern("deleted", 40_000))
    fs.remove("/history/deleted")


def configure(fs: Client) -> None:
    fs.mkdir("/locked")
    fs.set_object_lock_config("/locked", "governance", years=100)
    for name in ("default", "compliance", "held"):
        fs.write(f"/locked/{name}", CONTENTS[f"/locked/{name}"])
    fs.set_retention("/locked/compliance", "compliance", YEAR_2200_MS, bypass_governance=True)
    fs.set_legal_hold("/locked/held", on=True)
    rules = [
        LifecycleRule(id="temporary", prefix="tmp/", expire_s=1),
        LifecycleRule(id="versions", tags={"a": "1"}, noncurrent_s=86_400, noncurrent_keep=3),
    ]
    fs.set_lifecycle("/history", rules)
    fs.set_quota("/files", files_max=100, bytes_max=10**9)
    fs.share("/files/inline", public=True)
    fs.set_cluster_cors(["https://example.org"])
    fs.binding_set("staff", "company", "groups", "staff", ["writer:/history"])


async def back_up(cluster: LocalCluster, folder: Path) -> None:
    async with AsyncClient(cluster.url, token=f"@{cluster.token}") as client:
        await backup.create(client, folder / "backup")
        await backup.create_tar_file(client, folder / "backup.tar")


def without_owner(member: tarfile.TarInfo) -> tarfile.TarInfo:
    return member.replace(uid=0, gid=0, uname="", gname="", deep=False)


def main() -> None:
    with tempfile.TemporaryDirectory() as name, Issuer() as issuer, tarfile.open(ARCHIVE, "w:xz") as archive:
        folder = Path(name)
        cluster = LocalCluster(1, folder / "cluster", providers=[issuer.provider()], cluster_id=CLUSTER_ID)
        with cluster, cluster.client() as fs:
            wait_until("the current format", lambda: fs.cluster_status().format == FORMAT_VERSION)
            write_files(fs)
            configure(fs)
            token = fs.token_create("reader", ["reader:/files"], s3=True)
            with raftfs.connect(cluster.url, token=fs.sign_in_with_jwt(issuer.jwt()).secret) as person:
                person.write("/history/signed", CONTENTS["/history/signed"])
            facts = {"token": token, "tree": describe_tree(fs), "configuration": describe_configuration(fs)}
            for directory, end in (("killed", cluster.kill), ("stopped", cluster.stop)):
                end("n1")
                archive.add(cluster.data_dir("n1"), directory, filter=without_owner)
                cluster.start("n1")
            asyncio.run(back_up(cluster, folder))  # last, because the cluster stores the backup's host and path
        (folder / "facts.json").write_text(json.dumps(facts, indent=1))
        for item in ("backup", "backup.tar", "facts.json"):
            archive.add(folder / item, item, filter=without_owner)


if __name__ == "__main__":
    main()
