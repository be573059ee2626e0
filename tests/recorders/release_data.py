"""Records a node's data directory after a crash and after a shutdown, and two backups, for ``test_recorded_data.py``.
The archive of 0.2.0 lacks what ``write_versions`` and ``create_credentials`` add, and its backups have no secrets.
That of 0.3.0 lacks what ``create_policy_rules`` adds, and that of 0.4.0 what ``write_expendable_bucket`` adds.
Those before 0.7.0 lack what ``end_public_access`` adds, and those before 0.8.0 what ``replace_and_share`` adds.

Set the release's version first: it names the archive, and the backups contain it.

usage: python -m tests.recorders.release_data
"""

import asyncio
import json
import tarfile
import tempfile
from pathlib import Path

import pyrage

import raftfs
from raftfs import LifecycleRule, Slice
from raftfs.client import AsyncClient, Client
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.copying import backup
from raftfs.models.buckets import HistoryPolicy
from raftfs.testing import LocalCluster
from tests.support.clusters import wait_until
from tests.support.issuer import Issuer
from tests.system.upgrades.recorded_data import (
    ACCOUNT_SECRET,
    CLUSTER_ID,
    CONTENTS,
    DENIED_USER,
    FORMAT_6_CONTENTS,
    FORMAT_8_CONTENTS,
    FORMAT_10_CONTENTS,
    FORMAT_11_CONTENTS,
    USER_SECRET,
    archive_path,
    describe_configuration,
    describe_format_6,
    describe_tree,
    pattern,
)

CENTURY_S = 3_153_600_000
YEAR_2200_MS = 7_258_118_400_000


def write_files(fs: Client) -> None:
    fs.admin.cluster.set_settings({"history_age_s": CENTURY_S, "history_versions": 50})  # the data must not age
    for name in ("empty", "inline", "packed", "chunk", "chunks", "\u00e9 %"):
        fs.write(f"/files/{name}", CONTENTS[f"/files/{name}"], parents=True, metadata={"name": name})
    fs.write("/files/appended", pattern("appended", 50_000))
    fs.append("/files/appended", b"tail")
    fs.write("/files/patched", pattern("patched", 100_000))
    fs.compose("/files/patched", [Slice("/files/patched", 0, 5), b"new", Slice("/files/patched", 8)])
    fs.copy("/files/chunks", "/files/copy")
    fs.mkdir("/files/directory")
    fs.write("/history/draft", b"first", parents=True, content_type="text/plain")
    fs.snapshots.create("first")
    fs.rename("/history/draft", "/history/file")
    fs.write("/history/file", b"second")
    fs.write("/history/file", b"third")
    fs.write("/history/deleted", pattern("deleted", 40_000))
    fs.remove("/history/deleted")


def configure(fs: Client) -> None:
    fs.mkdir("/locked")
    fs.admin.retention.enable("/locked", "governance", years=100)
    for name in ("default", "compliance", "held"):
        fs.write(f"/locked/{name}", CONTENTS[f"/locked/{name}"])
    fs.admin.retention.set("/locked/compliance", "compliance", YEAR_2200_MS, bypass_governance=True)
    fs.admin.retention.hold("/locked/held", on=True)
    rules = [
        LifecycleRule(id="temporary", prefix="tmp/", expire_s=1),
        LifecycleRule(id="versions", tags={"a": "1"}, noncurrent_s=86_400, noncurrent_keep=3),
    ]
    fs.admin.lifecycle.set("/history", rules)
    fs.admin.quotas.set("/files", files_max=100, bytes_max=10**9)
    fs.shares.create("/files/inline", public=True)
    fs.admin.cluster.set_cors(["https://example.org"])
    fs.admin.bindings.create("staff", "company", "groups", "staff", ["writer:/history"])


def write_versions(fs: Client) -> None:
    fs.mkdir("/versioned")
    fs.write("/versioned/file", b"version 0")  # has the ID "null"
    fs.buckets.set("versioned", versioning="Enabled", tags={"team": "a"})
    first = fs.write("/versioned/file", b"version 1")
    fs.write("/versioned/file", pattern("version 2", 40_000))
    fs.write("/versioned/file", FORMAT_6_CONTENTS["/versioned/file"])
    fs.history.tag("/versioned/file", first.version_id, {"kind": "old"})
    fs.write("/versioned/public", FORMAT_6_CONTENTS["/versioned/public"], public=True)
    fs.write("/versioned/deleted", b"deleted")
    fs.remove("/versioned/deleted")
    fs.admin.history_policies.set("/files", HistoryPolicy(versions=3))


def policy(action: str, resource: str, **more: str) -> str:
    statement = {"Effect": "Allow", "Action": [action], "Resource": [f"arn:aws:s3:::{resource}"], **more}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


def create_credentials(cluster: LocalCluster, fs: Client) -> None:
    fs.admin.policies.set("read-versioned", policy("s3:GetObject", "versioned/*"))
    fs.admin.users.set("user", secret=USER_SECRET, policies=["read-versioned"])
    fs.admin.service_accounts.create("account", ACCOUNT_SECRET, parent="user", label="a label")
    fs.admin.cluster.set_settings({"allow_anonymous_writes": 1})
    fs.buckets.set_policy("versioned", policy("s3:PutObject", "versioned/inbox/*", Principal="*"))
    fs.admin.bindings.create("two", "company", grants=["get,list:/files"], conditions=["groups=ops", "sub=u1"])
    with raftfs.connect(cluster.url, token=fs.admin.tokens.create("issuer", ["admin:/files"], issuer=True)) as issuer:
        issuer.admin.tokens.create("issued", ["get,put:/files"])


def create_policy_rules(fs: Client) -> None:
    allow = {"Effect": "Allow", "Action": ["s3:GetObject"], "Resource": ["arn:aws:s3:::*"]}
    deny = {"Effect": "Deny", "Action": ["s3:PutObject"], "Resource": ["arn:aws:s3:::*"]}
    own = {"Effect": "Allow", "Action": ["s3:PutObject"], "Resource": ["arn:aws:s3:::files/${aws:username}/*"]}
    for name, statements in (("own-directory", [allow, own]), ("no-writes", [deny])):
        fs.admin.policies.set(name, json.dumps({"Version": "2012-10-17", "Statement": statements}))
    fs.admin.users.set(DENIED_USER, secret=USER_SECRET, policies=["own-directory", "no-writes"])


def write_expendable_bucket(fs: Client) -> None:
    fs.admin.cluster.set_settings({"encrypted_storage": 1})
    fs.mkdir("/expendable")
    fs.buckets.set("expendable", expendable_history=True)
    for path, data in FORMAT_8_CONTENTS.items():
        fs.write(path, data)


def end_public_access(fs: Client) -> None:
    """Leave a flag that a move has ended, one that a restore has kept, and a file's share at a directory."""
    for path, data in FORMAT_10_CONTENTS.items():
        revision = fs.write(path, data, parents=True, public=True).revision
    fs.trash.restore("/public/restored", revision=revision, replace=True)
    fs.rename("/public/moved", "/public/away")
    fs.rename("/public/away", "/public/moved")
    fs.write("/public/replaced", b"shared")
    fs.shares.create("/public/replaced", public=True)
    fs.remove("/public/replaced")
    fs.mkdir("/public/replaced")


def replace_and_share(cluster: LocalCluster, fs: Client) -> None:
    """Leave a replaced directory, a name with a new owner, a policy that denies a read, and a token's share."""
    fs.write("/sets/current/old", b"old", parents=True)
    fs.write("/sets/staged/new", FORMAT_11_CONTENTS["/sets/current/new"], parents=True)
    fs.rename("/sets/staged", "/sets/current", replace=True)
    fs.write("/sets/home/private", b"private", parents=True)
    fs.mkdir("/sets/arriving")
    fs.remove("/sets/home", recursive=True)
    fs.rename("/sets/arriving", "/sets/home")

    for path in ("/sets/open", "/sets/denied"):
        fs.write(path, FORMAT_11_CONTENTS[path])
    allow = {"Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject"], "Resource": ["arn:aws:s3:::sets/*"]}
    deny = allow | {"Effect": "Deny", "Resource": ["arn:aws:s3:::sets/denied", "arn:aws:s3:::sets/home/*"]}
    fs.buckets.set_policy("sets", json.dumps({"Version": "2012-10-17", "Statement": [allow, deny]}))
    with raftfs.connect(cluster.url, token=fs.admin.tokens.create("sharer", ["admin:/sets"])) as sharer:
        sharer.shares.create("/sets/current", public=True)  # a link would expire within a year


async def back_up(cluster: LocalCluster, folder: Path) -> None:
    identity = pyrage.x25519.Identity.generate()
    (folder / "identity").write_text(f"{identity}\n")
    recipients = [str(identity.to_public())]
    async with AsyncClient(cluster.url, token=f"@{cluster.token}") as client:
        await backup.create(client, folder / "backup", recipients=recipients)
        await backup.create_tar_file(client, folder / "backup.tar", recipients=recipients)


def without_owner(member: tarfile.TarInfo) -> tarfile.TarInfo:
    member.uid = member.gid = 0
    member.uname = member.gname = ""
    return member


def record(path: Path) -> None:
    """Write a new archive. An existing one is never replaced."""
    with tempfile.TemporaryDirectory() as name, Issuer() as issuer, tarfile.open(path, "x:xz") as archive:
        folder = Path(name)
        cluster = LocalCluster(1, folder / "cluster", providers=[issuer.provider()], cluster_id=CLUSTER_ID)
        with cluster, cluster.client() as fs:
            wait_until("the current format", lambda: fs.admin.cluster.status().format == FORMAT_VERSION)
            write_files(fs)
            configure(fs)
            write_versions(fs)
            create_credentials(cluster, fs)
            create_policy_rules(fs)
            write_expendable_bucket(fs)
            end_public_access(fs)
            replace_and_share(cluster, fs)
            token = fs.admin.tokens.create("reader", ["reader:/files"], s3=True)
            with raftfs.connect(cluster.url, token=fs.auth.login_with_jwt(issuer.jwt()).secret) as person:
                person.write("/history/signed", CONTENTS["/history/signed"])
            facts = {"token": token, "tree": describe_tree(fs), "configuration": describe_configuration(fs)}
            facts["format_6"] = describe_format_6(fs)
            facts["expendable_buckets"] = ["expendable"]
            facts["has_ended_public_access"] = True
            facts["has_replaced_directory"] = True
            for directory, end in (("killed", cluster.kill), ("stopped", cluster.stop)):
                end("n1")
                archive.add(cluster.data_dir("n1"), directory, filter=without_owner)
                cluster.start("n1")
            asyncio.run(back_up(cluster, folder))  # last, because the cluster stores the backup's host and path
        (folder / "facts.json").write_text(json.dumps(facts, indent=1))
        for item in ("backup", "backup.tar", "identity", "facts.json"):
            archive.add(folder / item, item, filter=without_owner)


if __name__ == "__main__":
    record(archive_path(raftfs.__version__))
