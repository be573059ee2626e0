"""``raftfs import`` gives nobody more than the source did. MinIO has no ACLs, so the source is a stand-in for AWS."""

import hashlib
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web

from raftfs import Client, LocalCluster
from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.common.buckets import LISTING_MARK
from raftfs.copying.migration.target_bucket import _digest
from tests.support.http_requests import send
from tests.support.scripted_server import ScriptedServer
from tests.system.s3_clients.migrations import Migration, Minio, changes

ETAG = f'"{hashlib.md5(b"").hexdigest()}"'


def acl(group: str | None = None) -> str:
    grant = ""
    if group is not None:
        uri = f"http://acs.amazonaws.com/groups/global/{group}"
        grant = f"<Grant><Grantee><URI>{uri}</URI></Grantee><Permission>READ</Permission></Grant>"
    grants = f"<AccessControlList>{grant}</AccessControlList>"
    return f"<AccessControlPolicy><Owner><ID>owner</ID></Owner>{grants}</AccessControlPolicy>"


def block(setting: str) -> str:
    return f"<PublicAccessBlockConfiguration><{setting}>true</{setting}></PublicAccessBlockConfiguration>"


def policy(bucket: str, effect: str = "Allow", action: str = "s3:GetObject") -> str:
    statement = {"Effect": effect, "Principal": "*", "Action": action, "Resource": f"arn:aws:s3:::{bucket}/*"}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


class AclStore:
    """One bucket of empty objects. ``settings`` has the document of each subresource, or None to deny reading it."""

    def __init__(self) -> None:
        self.settings: dict[str, str | None] = {"acl": acl()}
        self.acls = {
            "folder/": acl("AllUsers"),
            "folder/private": acl(),
            "members": acl("AuthenticatedUsers"),
            "public": acl("AllUsers"),
        }

    async def respond(self, request: web.BaseRequest) -> web.StreamResponse:
        bucket, _, key = request.path[1:].partition("/")
        if not bucket:
            return web.Response(status=403)
        if key and "acl" in request.query:
            return web.Response(text=self.acls[key])
        if key and not request.query:
            return web.Response(headers={"ETag": ETAG, "Content-Length": "0"})
        if "list-type" in request.query:
            fields = f"<LastModified>2024-01-01T00:00:00Z</LastModified><ETag>{ETAG}</ETag><Size>0</Size>"
            contents = "".join(f"<Contents><Key>{key}</Key>{fields}</Contents>" for key in sorted(self.acls))
            return web.Response(text=f"<ListBucketResult><IsTruncated>false</IsTruncated>{contents}</ListBucketResult>")
        for name in self.settings.keys() & request.query.keys():
            if self.settings[name] is None:
                return web.Response(status=403, text="<Error><Code>AccessDenied</Code></Error>")
            return web.Response(text=self.settings[name])
        return web.Response(status=501)


@pytest.fixture
def store() -> AclStore:
    return AclStore()


@pytest.fixture
def migration(store: AclStore, cluster: LocalCluster, request: pytest.FixtureRequest) -> Iterator[Migration]:
    thread = EventLoopThread()
    server = thread.run(ScriptedServer([store.respond]).start())
    bucket = "acls-" + hashlib.sha256(request.node.name.encode()).hexdigest()[:8]
    yield Migration(Minio(server.url, None, Path()), cluster, None, bucket)
    thread.run(server.stop())
    thread.stop()


@pytest.fixture
def readable(store: AclStore, migration: Migration, cluster: LocalCluster) -> Any:
    """Return a function that lists the keys that an anonymous client can read."""

    def list_readable() -> list[str]:
        url = cluster.url_of("s3")
        return [key for key in store.acls if send(url, "GET", f"/{migration.bucket}/{key}").status == 200]

    return list_readable


def test_acl_of_a_bucket_is_left_out(store: AclStore, migration: Migration, readable: Any) -> None:
    store.settings["acl"] = acl("AllUsers")
    for options in ({"dry_run": True}, {}, {"verify": True}):
        migration.run(**options)
        assert migration.differences.keys() == {"(acl)", "members"}
    assert readable() == ["folder/", "public"]
    assert changes(migration.run()) == (0, 0, 0)

    for options in ({}, {"verify": True}):
        assert changes(migration.run(skip=["acl"], **options)) == (0, 0, 0)
        assert migration.differences == {}
    assert readable() == ["folder/", "public"]


def test_acl_that_an_earlier_release_imported_is_revoked(
    store: AclStore, migration: Migration, fs: Client, readable: Any
) -> None:
    path = f"/{migration.bucket}"
    store.settings["acl"] = acl("AllUsers")
    migration.run()
    receipt = json.loads(fs.stat(path).metadata["s3:import"])
    receipt.setdefault("settings", {})["acl"] = _digest("public-read")
    fs.set_metadata(path, {"s3:import": json.dumps(receipt)})
    fs.shares.create(path, public=True)

    migration.run(verify=True)
    assert "it differs in raftfs" in migration.differences["(acl)"]
    migration.run()
    assert readable() == ["folder/", "public"]


def test_no_key_is_copied_into_a_bucket_that_anyone_can_list(store: AclStore, migration: Migration, fs: Client) -> None:
    migration.run()
    with fs.transaction() as tx:
        tx.set_metadata(f"/{migration.bucket}", LISTING_MARK)
        tx.set_public(f"/{migration.bucket}")
    for options in ({"dry_run": True}, {}):
        assert migration.run(**options).listed == 0
        assert "lets anyone list it" in migration.differences[""]
    assert migration.run(skip=["acl"]).listed == len(store.acls)


@pytest.mark.parametrize("kind", ["policy", "acl", "directory", "root"])
def test_nothing_is_copied_into_a_public_bucket(migration: Migration, fs: Client, readable: Any, kind: str) -> None:
    path = f"/{migration.bucket}"
    fs.buckets.create(migration.bucket)
    if kind == "policy":
        fs.buckets.set_policy(migration.bucket, policy(migration.bucket))
    elif kind == "directory":
        fs.mkdir(f"{path}/folder")
        fs.shares.create(f"{path}/folder", public=True)
    else:
        fs.shares.create("/" if kind == "root" else path, public=True)
    (share,) = [one for one in fs.shares.list() if one.path == "/" or one.path.startswith(path)]
    try:
        for options in ({"dry_run": True}, {}, {"verify": True}):
            assert changes(migration.run(**options)) == (0, 0, 0)
            assert f"`raftfs share delete {share.name}`" in migration.differences[""]
        assert "folder/private" not in readable()

        report = migration.run(skip=["acl", "policy"])
        assert any(share.name in note for note in report.notes)
        assert "folder/private" in readable()
    finally:
        fs.shares.delete(share.name)


def test_overwrite_ends_the_public_access_of_the_bucket(migration: Migration, fs: Client, readable: Any) -> None:
    fs.buckets.create(migration.bucket)
    fs.shares.create(f"/{migration.bucket}", public=True)
    fs.buckets.set_policy(migration.bucket, policy(migration.bucket))
    for options in ({"dry_run": True}, {}):
        migration.run(overwrite=True, **options)
        assert migration.differences.keys() == {"members"}
    assert readable() == ["folder/", "public"]


@pytest.mark.parametrize(
    ("skipped", "subresource", "document"),
    [
        ("public-access-block", "publicAccessBlock", block("IgnorePublicAcls")),
        ("public-access-block", "publicAccessBlock", None),
        (
            "ownership",
            "ownershipControls",
            "<OwnershipControls><Rule><ObjectOwnership>BucketOwnerEnforced</ObjectOwnership></Rule></OwnershipControls>",
        ),
    ],
    ids=["ignored", "unknown", "disabled"],
)
def test_skipped_restriction_still_limits_acls(
    store: AclStore, migration: Migration, readable: Any, skipped: str, subresource: str, document: str | None
) -> None:
    store.settings[subresource] = document
    assert migration.run(skip=[skipped]).copied == len(store.acls)
    assert readable() == []


@pytest.mark.parametrize("cause", ["skipped", "changed"])
def test_suspended_policy_needs_its_block(
    store: AclStore, migration: Migration, fs: Client, readable: Any, cause: str
) -> None:
    store.settings["policy"] = policy(migration.bucket)
    store.settings["publicAccessBlock"] = block("RestrictPublicBuckets")
    if cause == "changed":
        fs.buckets.create(migration.bucket, public_access_block={"block_public_acls": True})
    for options in ({"dry_run": True}, {}, {"verify": True}):
        migration.run(skip=["public-access-block"] if cause == "skipped" else [], **options)
        assert "RestrictPublicBuckets" in migration.differences["(policy)"]
    assert readable() == ["folder/", "public"]

    for options in ({"dry_run": True}, {}, {"verify": True}):
        migration.run(overwrite=True, **options)
        assert migration.differences.keys() == {"members"}
    assert fs.buckets.show_policy(migration.bucket) is not None
    assert readable() == ["folder/", "public"]


@pytest.mark.parametrize("skip", [[], ["policy"]], ids=["reported", "skipped"])
@pytest.mark.parametrize("action", ["s3:Get*", None], ids=["denied", "unknown"])
def test_policy_that_may_deny_reads_keeps_objects_private(
    store: AclStore, migration: Migration, readable: Any, skip: list[str], action: str | None
) -> None:
    store.settings["policy"] = action and policy(migration.bucket, "Deny", action)
    migration.run(skip=skip)
    assert readable() == []
    assert "policy" in migration.differences["public"]

    store.settings["policy"] = policy(migration.bucket, "Deny", "s3:PutObject")
    migration.run(skip=skip)
    assert readable() == ["folder/", "public"]
