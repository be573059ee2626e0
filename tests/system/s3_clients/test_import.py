"""``raftfs import`` from a real MinIO. tests/system/recovery compares the responses of both servers afterwards."""

import base64
import gzip
import hashlib
import json
import os
import random
import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import boto3
import pytest
from aiohttp import web

from raftfs import Client, LocalCluster, errors, limits
from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.copying.migration.report import (
    CHANGED_IN_TARGET,
    DELETED_AT_SOURCE,
    MISSING_IN_TARGET,
    NOT_IN_SOURCE,
    NOT_LISTED,
    ONLY_IN_TARGET,
)
from tests.support.http_requests import send
from tests.support.scripted_server import ScriptedServer
from tests.support.seeds import choose_seed
from tests.system.recovery import programs
from tests.system.s3_clients import servers
from tests.system.s3_clients.client_setup import use_mc
from tests.system.s3_clients.conftest import Shell
from tests.system.s3_clients.migrations import ODD_KEYS, Migration, Minio, changes, gateway, in_days

__all__ = ["gateway"]  # a fixture


@pytest.fixture(scope="module")
def minio(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Minio]:
    directory = tmp_path_factory.mktemp("minio")
    encryption_key = "key:" + base64.b64encode(bytes(32)).decode()
    with (
        servers.running(servers.minio, directory, MINIO_KMS_SECRET_KEY=encryption_key) as options,
        closing(boto3.client("s3", **options)) as s3,
    ):
        yield Minio(options["endpoint_url"], s3, directory / "data")


@pytest.fixture
def migration(minio: Minio, cluster: LocalCluster, gateway: Any, request: pytest.FixtureRequest) -> Migration:
    return Migration(minio, cluster, gateway, request.node.name.replace("_", "-")[:60].strip("-"))


@pytest.fixture
def mc(run: Shell, minio: Minio, migration: Migration) -> Shell:
    """Return a shell in which mc's alias ``r`` is MinIO."""
    run.environment |= {
        "AWS_ENDPOINT_URL": minio.url,
        "AWS_ACCESS_KEY_ID": servers.KEY,
        "AWS_SECRET_ACCESS_KEY": servers.SECRET,
        "BUCKET": migration.bucket,
    }
    use_mc(run)
    return run


def tag_set(**tags: str) -> dict[str, Any]:
    return {"TagSet": [{"Key": key, "Value": value} for key, value in tags.items()]}


# Keys and attributes


@pytest.mark.parametrize("versioning", [False, True], ids=["plain", "versioned"])
def test_odd_keys(minio: Minio, cluster: LocalCluster, gateway: Any, versioning: bool) -> None:
    migration = Migration(minio, cluster, gateway, f"odd-keys-{int(versioning)}")
    migration.create(versioning=versioning)
    for key in ODD_KEYS:
        migration.put(key, b"" if key.endswith("/") else key.encode())

    assert changes(migration.run()) == (len(ODD_KEYS), 0, 0)
    migration.assert_complete()
    assert [key for key in ODD_KEYS if not key.endswith("/") and migration.read(key) != key.encode()] == []


def test_attributes_are_kept(migration: Migration) -> None:
    migration.create(versioning=True)
    large = random.Random(1).randbytes(limits.CLIENT_BLOCK_BYTES + 1)
    versions = [
        migration.put("page", gzip.compress(b"text"), ContentEncoding="gzip", ContentLanguage="de", Expires=in_days(1)),
        migration.put("page", Metadata={"1st": "a b", "Under_score": "=?UTF-8?B?w6Q=?="}, ChecksumAlgorithm="SHA256"),
        migration.put("page", large, ContentType="text/plain; charset=utf-8", Tagging="a%20b=c%2Bd&empty="),
    ]
    migration.run()
    migration.assert_complete()
    fields = (
        "ContentEncoding",
        "ContentLanguage",
        "ContentType",
        "ExpiresString",
        "Metadata",
        "TagCount",
        "ChecksumCRC32",
        "ChecksumSHA256",
    )

    def observe(s3: Any, version: dict[str, str]) -> list[Any]:
        found = s3.get_object(**version, ChecksumMode="ENABLED")
        tags = {tag["Key"]: tag["Value"] for tag in s3.get_object_tagging(**version)["TagSet"]}
        return [*map(found.get, fields), tags, found["Body"].read()]

    for version in versions:
        assert observe(migration.new, version) == observe(migration.old, version)


@pytest.mark.deep
def test_listings_of_several_pages(migration: Migration) -> None:
    migration.create(versioning=True)
    for number in range(limits.S3_KEYS_MAX + 10):
        migration.put("a b+c%/busy", b"%d" % number)
        migration.put(f"k +%ä/{number}", b"%d" % number)
        if number % 100 == 0:
            migration.delete("a b+c%/busy")
    migration.run()
    migration.assert_complete()


def test_dry_run_lists_what_is_left_out(migration: Migration, fs: Client) -> None:
    migration.create()
    migration.put("good")
    migration.put("with-data/", b"data")
    migration.put("many-keys", Metadata={f"k{number}": "v" for number in range(limits.METADATA_KEYS_MAX + 1)})
    migration.put("long-type", ContentType="x/" + "y" * limits.CONTENT_TYPE_BYTES_MAX)
    migration.put("encrypted", ServerSideEncryption="AES256")

    rehearsed = migration.run(dry_run=True)
    expected = migration.differences
    assert set(expected) == {"with-data/", "many-keys", "long-type", "encrypted"}
    assert not fs.exists(f"/{migration.bucket}")

    assert changes(migration.run()) == changes(rehearsed) == (1, 0, 0)
    assert migration.differences == expected
    assert migration.keys_in_raftfs() == ["good"]
    for options in ({}, {"verify": True}):
        migration.run(**options)
        assert migration.differences.keys() == expected.keys()


def test_encrypted_bucket_is_stored_only_on_request(migration: Migration, fs: Client) -> None:
    migration.create()
    rules = [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]
    migration.old.put_bucket_encryption(Bucket=migration.bucket, ServerSideEncryptionConfiguration={"Rules": rules})
    migration.put("record")
    for options in ({"dry_run": True}, {}):
        migration.run(**options)
        assert migration.differences.keys() == {"(encryption)"}
        assert not fs.exists(f"/{migration.bucket}")
    migration.run(skip=["encryption"])
    assert (migration.differences, migration.read("record")) == ({}, b"data")


def test_dry_run_finds_what_the_cluster_rejects(migration: Migration, fs: Client) -> None:
    migration.create(object_lock=True)
    migration.run()
    fs.write(f"/{migration.bucket}/file", b"")
    fs.write(f"/{migration.bucket}/directory/file", b"", parents=True)
    for key in ("file/child", "directory", "good"):
        migration.put(key)
    migration.put("locked", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=in_days(20))
    fs.admin.cluster.set_settings({"retention_days_max": 10})
    try:
        rehearsed = migration.run(dry_run=True)
        expected = migration.differences
        assert changes(migration.run()) == changes(rehearsed) == (1, 0, 0)
    finally:
        fs.admin.cluster.set_settings({"retention_days_max": limits.RETENTION_DAYS_MAX})
    assert migration.differences == expected
    assert {name.partition("?")[0] for name in expected} >= {"file/child", "directory", "locked"}


def test_keys_that_minio_hides(migration: Migration, minio: Minio) -> None:
    migration.create()
    migration.put("early/thumb")
    migration.run()
    for key in ("early", "photo", "photo/thumb", "photo/small/1"):
        migration.put(key)

    report = migration.run(delete=True)
    assert migration.differences.keys() == {"early", "early/thumb"}
    assert migration.differences["early/thumb"] == NOT_LISTED
    assert migration.keys_in_raftfs() == ["early/thumb", "photo"]
    assert any("--minio-drive" in note for note in report.notes)

    migration.run(dry_run=True, minio_drives=[minio.drive])
    hidden = {name.partition("?")[0] for name, reason in migration.differences.items() if "rename either" in reason}
    assert hidden == {"early/thumb", "photo/thumb", "photo/small/1"}
    with pytest.raises(errors.ConfigError, match="not a drive of MinIO"):
        migration.run(dry_run=True, minio_drives=[minio.drive.parent])


def test_keys_below_a_deleted_key(migration: Migration, minio: Minio) -> None:
    drives = {"minio_drives": [minio.drive, minio.drive]}
    migration.create()
    versions = {b"null": {**migration.put("t/a", b"null"), "VersionId": "null"}}
    migration.old.put_bucket_versioning(Bucket=migration.bucket, VersioningConfiguration={"Status": "Enabled"})
    for key in ("t", "t-1", "t/a", "t/a-1", "t/b", "t/b/deep", "t/gone", "t/ä +", "u"):
        versions[key.encode()] = migration.put(key, key.encode(), Tagging="a=b")
    migration.put("t/folder/", b"")
    markers = [migration.delete(key)["VersionId"] for key in ("t", "t/b", "t/gone")]
    migration.run()
    assert migration.keys_in_raftfs() == ["t-1", "u"]

    for options in ({"dry_run": True}, {}, {"verify": True}):
        migration.run(**options, **drives)
        assert migration.differences == {}
    assert changes(migration.run(delete=True, **drives)) == (0, 0, 0)
    assert changes(migration.run(delete=True)) == (0, 0, 0)
    assert set(migration.differences.values()) == {NOT_LISTED}
    assert migration.keys_in_raftfs() == ["t-1", "t/a", "t/a-1", "t/b/deep", "t/folder/", "t/ä +", "u"]
    listed = migration.new.list_object_versions(Bucket=migration.bucket)
    assert [marker["VersionId"] for marker in listed["DeleteMarkers"]] == markers

    migration.old.delete_object(**versions.pop(b"t/a-1"))
    migration.run(delete=True, **drives)
    assert (migration.differences, "t/a-1" in migration.keys_in_raftfs()) == ({}, False)
    for data, version in versions.items():
        old, new = (s3.get_object(**version) for s3 in (migration.old, migration.new))
        assert new["Body"].read() == old["Body"].read() == data
        assert all(new.get(field) == old.get(field) for field in ("ETag", "LastModified", "TagCount"))


def test_key_that_becomes_a_directory_between_runs(migration: Migration, minio: Minio) -> None:
    migration.create(versioning=True)
    versions = [migration.put("t")]
    migration.run()
    migration.delete("t")
    versions.append(migration.put("t/a"))
    for options in ({}, {"verify": True}):
        migration.run(minio_drives=[minio.drive], **options)
        assert migration.differences == {}
    assert [migration.new.get_object(**version)["Body"].read() for version in versions] == [b"data", b"data"]


def test_outdated_or_damaged_drive(migration: Migration, minio: Minio, tmp_path: Path) -> None:
    migration.create(versioning=True)
    for key in ("t", "t/damaged", "t/deleted", "t/replaced"):
        migration.put(key)
    erased = migration.put("t/erased")
    migration.delete("t")
    (tmp_path / ".minio.sys").mkdir()
    copy = shutil.copytree(minio.drive / migration.bucket, tmp_path / migration.bucket)
    os.truncate(copy / "t/damaged/xl.meta", 30)
    migration.delete("t/deleted")
    migration.old.delete_object(**erased)
    latest = migration.put("t/replaced", b"latest")

    migration.run(minio_drives=[tmp_path])
    assert migration.differences.keys() == {"t/damaged", "t/deleted", "t/replaced"}
    assert migration.keys_in_raftfs() == []
    migration.run(minio_drives=[tmp_path, minio.drive])
    assert migration.differences.keys() == {"t/damaged"}
    assert migration.keys_in_raftfs() == ["t/replaced"]
    assert migration.new.get_object(**latest)["Body"].read() == b"latest"


# Repeated runs


def test_repeated_run_with_versioning(migration: Migration) -> None:
    migration.create(object_lock=True)
    tagged = migration.put("a", b"1")
    erased = migration.put("a", b"2")
    locked = migration.put("a", b"3", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=in_days(1))
    migration.put("undeleted")
    marker = migration.delete("undeleted")
    rolled_back = [migration.put("rolled-back", data) for data in (b"good", b"bad")][-1]
    assert changes(migration.run(skip=["object-lock"])) == (7, 0, 0)
    assert "ObjectLockMode" not in migration.new.head_object(**locked)
    assert changes(migration.run()) == (0, 1, 0)
    assert migration.new.head_object(**locked)["ObjectLockMode"] == "GOVERNANCE"

    migration.old.put_object_tagging(**tagged, Tagging=tag_set(scan="clean"))
    migration.old.put_object_retention(**locked, Retention={"Mode": "GOVERNANCE", "RetainUntilDate": in_days(2)})
    migration.old.put_object_legal_hold(**locked, LegalHold={"Status": "ON"})
    migration.put("a", b"new")
    migration.delete("a")
    report = migration.run()
    assert (changes(report), report.read_bytes) == ((2, 2, 0), len(b"new"))
    migration.assert_complete()
    assert migration.new.get_object_tagging(**tagged)["TagSet"] == tag_set(scan="clean")["TagSet"]
    assert migration.new.get_object_retention(**locked)["Retention"]["RetainUntilDate"] > in_days(1)

    before = migration.listing(migration.new)
    for version in (erased, rolled_back, {**erased, "Key": "undeleted", "VersionId": marker["VersionId"]}):
        migration.old.delete_object(**version)
    migration.run()
    assert list(migration.differences.values()) == [DELETED_AT_SOURCE] * 3
    assert changes(migration.run(delete=True, dry_run=True)) == (0, 0, 3)
    assert migration.listing(migration.new) == before
    assert changes(migration.run(delete=True))[2] == 3
    migration.assert_complete()
    assert migration.read("rolled-back") == b"good"

    migration.old.put_object_legal_hold(**locked, LegalHold={"Status": "OFF"})
    migration.run(delete=True, overwrite=True)
    assert ["never weakens" in reason for reason in migration.differences.values()] == [True]
    assert migration.new.get_object_legal_hold(**locked)["LegalHold"] == {"Status": "ON"}


def test_repeated_run_without_versioning(migration: Migration) -> None:
    migration.create()
    for key in ("replaced", "retagged", "rewritten", "gone/deep/file", "becomes-directory", "becomes-file/child"):
        migration.put(key, b"old")
    migration.put("folder/", b"")
    migration.run()

    migration.put("replaced", b"new")
    migration.put("rewritten", b"old", CacheControl="no-cache")
    migration.old.put_object_tagging(Bucket=migration.bucket, Key="retagged", Tagging=tag_set(a="b"))
    deleted = ("gone/deep/file", "folder/", "becomes-directory", "becomes-file/child")
    for key in deleted:
        migration.delete(key)
    assert changes(migration.run()) == (2, 1, 0)
    assert migration.differences == dict.fromkeys(deleted, DELETED_AT_SOURCE)

    migration.put("becomes-directory/child")
    migration.put("becomes-file")
    migration.run(delete=True, jobs=1)  # in key order; otherwise the child races the deletion of the file in its way
    assert ["run the import again" in reason for reason in migration.differences.values()] == [True]
    migration.run(delete=True)
    migration.assert_complete()
    assert migration.read("replaced") == b"new"


def test_versioning_changes_between_runs(migration: Migration) -> None:
    migration.create()
    migration.put("a", b"before versioning")
    migration.put("b", b"before versioning")
    migration.run()
    for status in ("Enabled", "Suspended", "Enabled", "Suspended"):
        migration.old.put_bucket_versioning(Bucket=migration.bucket, VersioningConfiguration={"Status": status})
        migration.put("a", status.encode())
        migration.delete("b")
        migration.run()
        migration.assert_complete()

    for _ in range(2):  # the marker null replaces a noncurrent version, and then an earlier marker
        migration.put("b")
        migration.delete("b")
        migration.run()
        migration.assert_complete()


@pytest.mark.deep
def test_random_changes_between_runs(migration: Migration) -> None:
    generator = random.Random(choose_seed())
    migration.create()
    statuses = ["Enabled", "Suspended"]
    for number in range(40):
        if number >= 5 and generator.random() < 0.3:
            status = {"Status": generator.choice(statuses)}
            migration.old.put_bucket_versioning(Bucket=migration.bucket, VersioningConfiguration=status)
        for _ in range(generator.randrange(12)):
            change_at_random(migration, generator)
        if generator.random() < 0.5:
            migration.run()
            assert set(migration.differences.values()) <= {DELETED_AT_SOURCE}
        migration.run(delete=True)
        migration.assert_complete()


def change_at_random(migration: Migration, generator: random.Random) -> None:
    key = generator.choice(["a", "b", "c/d", "c/e/f"])
    action = generator.choice(["put", "put", "delete", "erase", "tag"])
    listed = migration.listing(migration.old)
    if action == "put" or not listed:
        migration.put(key, generator.choice([b"", b"same", generator.randbytes(10)]))
        return
    if action == "delete":
        migration.delete(key)
        return
    key, version_id, *_, etag, _ = generator.choice(listed)
    version = {"Bucket": migration.bucket, "Key": key, "VersionId": version_id}
    if action == "erase":
        migration.old.delete_object(**version)
    elif etag is not None:
        migration.old.put_object_tagging(**version, Tagging=tag_set(value=str(generator.randrange(3))))


def test_writes_of_other_clients_are_kept(migration: Migration) -> None:
    migration.create()
    migration.put("shared", b"first")
    migration.run()
    for key in ("shared", "only-here"):
        migration.new.put_object(Bucket=migration.bucket, Key=key, Body=b"written after the cutover")
    migration.new.put_bucket_tagging(Bucket=migration.bucket, Tagging=tag_set(owner="new"))
    migration.put("shared", b"second")

    assert changes(migration.run(delete=True)) == (0, 0, 0)
    assert migration.differences.pop("(tags)").startswith(CHANGED_IN_TARGET)
    assert migration.differences == {"shared": CHANGED_IN_TARGET, "only-here": ONLY_IN_TARGET}
    assert migration.read("shared") == b"written after the cutover"

    migration.run(delete=True, overwrite=True)
    migration.assert_complete()


def test_bucket_that_is_in_use_is_left_alone(migration: Migration, fs: Client) -> None:
    migration.create(versioning=True)
    migration.put("theirs")
    fs.write(f"/{migration.bucket}/ours", b"data", parents=True)

    migration.run(delete=True)
    assert "--overwrite" in migration.differences[""]
    assert migration.keys_in_raftfs() == ["ours"]
    assert fs.buckets.show(migration.bucket).versioning is None

    migration.run(overwrite=True)
    assert migration.keys_in_raftfs() == ["ours", "theirs"]


def test_verify_finds_each_kind_of_difference(migration: Migration, fs: Client) -> None:
    migration.create()
    for key in ("same", "missing", "tags", "replaced"):
        migration.put(key)
    migration.run()
    fs.remove(f"/{migration.bucket}/missing")
    fs.write(f"/{migration.bucket}/extra", b"data")
    fs.write(f"/{migration.bucket}/replaced", b"DATA")
    migration.new.put_object_tagging(Bucket=migration.bucket, Key="tags", Tagging=tag_set(a="b"))
    migration.new.delete_public_access_block(Bucket=migration.bucket)
    revision = fs.revision()

    migration.run(verify=True)
    assert migration.differences.keys() == {"missing", "extra", "replaced", "tags", "(public-access-block)"}
    assert (migration.differences["missing"], migration.differences["extra"]) == (MISSING_IN_TARGET, NOT_IN_SOURCE)
    assert fs.stat(f"/{migration.bucket}").revision <= revision


def test_corrupt_object_does_not_stop_the_others(migration: Migration, minio: Minio) -> None:
    migration.create()
    for key, size in (("corrupt-large", 3 * limits.CLIENT_BLOCK_BYTES), ("corrupt-small", 500_000), ("intact", 10)):
        migration.put(key, random.Random(1).randbytes(size))
    for part in (minio.drive / migration.bucket).glob("corrupt-*/*/part.1"):
        with part.open("r+b") as file:
            file.seek(-100, 2)
            file.write(bytes(100))

    migration.run()
    assert migration.differences.keys() == {"corrupt-large", "corrupt-small"}
    assert migration.keys_in_raftfs() == ["intact"]


# Configuration


def test_configuration(migration: Migration, mc: Shell, fs: Client, cluster: LocalCluster) -> None:
    bucket = migration.bucket
    migration.create(object_lock=True)
    mc("mc retention set --default governance 7y r/$BUCKET")
    mc("mc quota set r/$BUCKET --size 1GiB")
    mc("mc anonymous set download r/$BUCKET/public")
    mc("mc ilm rule add r/$BUCKET --noncurrent-expire-days 90")
    migration.old.put_bucket_tagging(Bucket=bucket, Tagging=tag_set(team="legal"))
    migration.put("public/logo")
    migration.put("avatar", ACL="public-read")

    migration.run()
    migration.assert_complete()
    migration.new.put_object(Bucket=bucket, Key="upload", Body=b"data", ACL="public-read")
    statuses = [send(cluster.url_of("s3"), "GET", f"/{bucket}/{key}").status for key in ("avatar", "upload")]
    assert statuses == [403, 403]
    assert send(cluster.url_of("s3"), "GET", f"/{bucket}/public/logo").status == 200
    imported = fs.buckets.show(bucket)
    assert (imported.object_lock.mode, imported.object_lock.years) == ("governance", 7)
    assert (imported.quota.bytes_max, imported.tags) == (1024**3, {"team": "legal"})
    rules = fs.admin.lifecycle.show(f"/{bucket}")
    assert (rules.paused, [rule.noncurrent_s for rule in rules.rules]) == (True, [90 * 86_400])

    migration.old.delete_bucket_policy(Bucket=bucket)
    migration.old.delete_bucket_lifecycle(Bucket=bucket)
    migration.run()
    assert migration.differences.keys() == {"upload"}
    assert send(cluster.url_of("s3"), "GET", f"/{bucket}/public/logo").status == 403
    assert fs.admin.lifecycle.show(f"/{bucket}").rules == []


def test_policy_never_grants_more(migration: Migration, mc: Shell, cluster: LocalCluster) -> None:
    bucket = migration.bucket
    migration.create()
    migration.put("secret")
    mc("mc anonymous set public r/$BUCKET")
    report = migration.run(skip=[f"{bucket}:policy"])
    assert migration.differences == {}
    assert f"These settings were neither imported nor compared: {bucket}:policy." in report.notes
    assert send(cluster.url_of("s3"), "GET", f"/{bucket}/secret").status == 403

    migration.run()
    assert migration.differences["(policy)"].startswith("only its anonymous reads are imported")
    assert send(cluster.url_of("s3"), "GET", f"/{bucket}/secret").status == 200

    policy = json.loads(migration.old.get_bucket_policy(Bucket=bucket)["Policy"])
    resource = f"arn:aws:s3:::{bucket}/secret"
    policy["Statement"].append({"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": resource})
    migration.old.put_bucket_policy(Bucket=bucket, Policy=json.dumps(policy))
    migration.run()
    assert migration.differences["(policy)"].startswith("only its anonymous reads are imported")
    assert send(cluster.url_of("s3"), "GET", f"/{bucket}/secret").status == 403


def test_source_key_with_few_permissions(migration: Migration, mc: Shell) -> None:
    migration.create(object_lock=True)
    migration.put("held", ObjectLockLegalHoldStatus="ON", Tagging="a=b")

    def use_key(name: str, *statements: tuple[str, list[str]]) -> None:
        listed = [{"Effect": effect, "Action": names, "Resource": ["arn:aws:s3:::*"]} for effect, names in statements]
        (mc.directory / "policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": listed}))
        mc(f"mc admin accesskey create r/ --access-key {name} --secret-key {name}-secret --policy policy.json")
        migration.key = (name, f"{name}-secret")

    read = ("Allow", ["s3:Get*", "s3:List*"])
    use_key("without-holds", read, ("Deny", ["s3:GetObjectLegalHold"]))
    migration.run(skip=["quota"])
    assert "s3:GetObjectLegalHold" in migration.differences[""]
    assert migration.keys_in_raftfs() == []

    use_key("reader", read)
    migration.run()
    assert migration.differences == {"(quota)": "the source's access key has no permission to read it"}
    assert migration.new.head_object(Bucket=migration.bucket, Key="held")["ObjectLockLegalHoldStatus"] == "ON"


# Other stores


def test_import_from_a_store_with_acls(cluster: LocalCluster, gateway: Any, minio: Minio, tmp_path: Path) -> None:
    with (
        servers.running(servers.raftfs, tmp_path) as options,
        closing(boto3.client("s3", **options)) as s3,
    ):
        migration = Migration(minio._replace(url=options["endpoint_url"], s3=s3), cluster, gateway, "with-acls")
        migration.create(versioning=True)
        rules = [{"AllowedMethods": ["GET"], "AllowedOrigins": ["https://app.example.org"]}]
        s3.put_bucket_cors(Bucket="with-acls", CORSConfiguration={"CORSRules": rules})
        tagged = migration.put("private", Tagging="a=b")
        migration.delete("private")
        migration.put("private")
        migration.put("public", ACL="public-read")
        migration.run()
        s3.put_object_tagging(**tagged, Tagging=tag_set(a="c"))
        assert changes(migration.run()) == (0, 1, 0)
        migration.assert_complete()

    assert gateway.get_bucket_cors(Bucket="with-acls")["CORSRules"] == rules
    assert [send(cluster.url_of("s3"), "GET", f"/with-acls/{key}").status for key in ("private", "public")] == [
        403,
        200,
    ]


class LaxStore:
    """Serves one bucket without any settings. It accepts every key, and ``objects`` has their ETags and data."""

    def __init__(self, bucket: str, objects: dict[str, tuple[str, bytes]]) -> None:
        self._bucket = bucket
        self.objects = objects

    async def respond(self, request: web.BaseRequest) -> web.StreamResponse:
        path = unquote(request.raw_path.partition("?")[0])
        if path == "/":
            return web.Response(status=403)
        if "list-type" in request.query:
            contents = "".join(
                f"<Contents><Key>{key}</Key><LastModified>2024-01-01T00:00:00Z</LastModified><ETag>{etag}</ETag>"
                f"<Size>{len(data)}</Size></Contents>"
                for key, (etag, data) in sorted(self.objects.items())
            )
            return web.Response(text=f"<ListBucketResult><IsTruncated>false</IsTruncated>{contents}</ListBucketResult>")
        if request.query:
            return web.Response(status=501)
        etag, data = self.objects[path.removeprefix(f"/{self._bucket}/")]
        return web.Response(body=data, headers={"ETag": f'"{etag}"'})


@pytest.fixture
def lax_store(migration: Migration) -> Iterator[LaxStore]:
    store = LaxStore(migration.bucket, {})
    thread = EventLoopThread()
    server = thread.run(ScriptedServer([store.respond]).start())
    migration.url = server.url
    yield store
    thread.run(server.stop())
    thread.stop()
    assert {request.method for request in server.seen} <= {"GET", "HEAD"}


def test_keys_that_are_not_paths(migration: Migration, lax_store: LaxStore) -> None:
    rejected = {"/leading", "a//b", "a/../b", "./a", "x" * 256, "ä" * 128, "file/child", "file/"}
    for key in (*rejected, "file", "file-2", "z"):
        lax_store.objects[key] = ("opaque", b"")
    for options in ({"dry_run": True}, {}, {"verify": True}):
        migration.run(**options)
        assert migration.differences.keys() == rejected
    assert migration.keys_in_raftfs() == ["file", "file-2", "z"]


def test_wrong_data_is_found(migration: Migration, lax_store: LaxStore) -> None:
    wrong_md5 = hashlib.md5(b"other").hexdigest()
    for name, size in (("small", 10), ("large", 2 * limits.CLIENT_BLOCK_BYTES)):
        lax_store.objects[f"corrupt-{name}"] = (wrong_md5, bytes(size))
        lax_store.objects[name] = ("opaque", bytes(size))
    migration.run()
    reason = "the data that the source returns does not match its ETag"
    assert migration.differences == {"corrupt-small": reason, "corrupt-large": reason}
    assert migration.keys_in_raftfs() == ["large", "small"]

    lax_store.objects = {name: ("opaque", lax_store.objects[name][1][:-1] + b"x") for name in ("small", "large")}
    migration.run(verify=True)
    assert migration.differences == dict.fromkeys(["small", "large"], "it differs in raftfs: data")


# The command


def test_mistakes_create_nothing(migration: Migration, cluster: LocalCluster, fs: Client) -> None:
    migration.create()
    bucket = migration.bucket
    for typo in ("polcy", f"{bucket}s:policy"):
        with pytest.raises(errors.InvalidRequest, match=f"cannot skip '{typo}'"):
            migration.run(skip=[typo])

    migration.bucket = f"{bucket}s"
    with pytest.raises(errors.NotFound, match=f"has no bucket {bucket}s.*did you mean {bucket}"):
        migration.run()
    migration.bucket = f"{bucket}/prefix"
    with pytest.raises(errors.InvalidRequest, match="only whole buckets"):
        migration.run()
    migration.bucket = bucket

    for migration.key in (("unknown", servers.SECRET), (servers.KEY, "wrong secret")):
        with pytest.raises(errors.Unauthorized, match="check AWS_ACCESS_KEY_ID"):
            migration.run()
    assert not fs.exists(f"/{bucket}")


def test_command(migration: Migration, cluster: LocalCluster, fs: Client, tmp_path: Path) -> None:
    migration.create()
    migration.put("good")
    migration.put("bad\x1b[2J/", b"data")
    variables = {**cluster.environment, "AWS_ACCESS_KEY_ID": servers.KEY, "AWS_SECRET_ACCESS_KEY": servers.SECRET}

    def attempt(*options: str, **changed: str) -> tuple[int, str]:
        command = ["raftfs", "import", migration.url, migration.bucket, *options]
        done = programs.attempt(tmp_path, variables | changed, *command)
        return done.returncode, done.stdout + done.stderr

    code, text = attempt("--dry-run")
    assert (code, "\x1b" in text) == (1, False)
    assert text.endswith("1 bucket with 2 versions: would copy 1 (4 B), update 0, delete 0; 1 difference\n")

    migration.delete("bad\x1b[2J/")
    assert attempt("--verify")[0] == 1
    writer = fs.admin.tokens.create("import-writer", ["writer:/"])
    for options in (["--dry-run"], []):
        code, text = attempt(*options, RAFTFS_TOKEN=writer)
        assert (code, "requires admin:/" in text) == (7, True)
    code, text = attempt(AWS_SECRET_ACCESS_KEY="wrong")
    assert (code, "AWS_SECRET_ACCESS_KEY" in text, "raftfs login" in text) == (7, True, False)
    code, text = attempt("--json")
    assert (code, json.loads(text)["copied"]) == (0, 1)
