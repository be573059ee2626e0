"""rclone, s3cmd and mc publish only what their user names. ``tests/system/exposure`` checks the rules themselves."""

import json
from collections.abc import Iterator
from contextlib import suppress

import pytest
import urllib3

from raftfs import Client, LocalCluster, errors
from tests.support.clusters import run_raftfs
from tests.system.s3_clients.client_setup import stored_files, use_mc, use_s3cmd
from tests.system.s3_clients.conftest import Shell

KEYS = {"top", "drafts/a", "site/a"}
SHARES = {  # the shared path, whether it can be listed, and the keys that it publishes
    "directory": ("/{}/drafts", True, {"drafts/a"}),
    "directory without listing": ("/{}/drafts", False, {"drafts/a"}),
    "file": ("/{}/top", True, {"top"}),
    "bucket": ("/{}", True, KEYS),
    "bucket without listing": ("/{}", False, KEYS),
    "root": ("/", True, KEYS),
    "root without listing": ("/", False, KEYS),
}


class Bucket:
    """A new private bucket with KEYS."""

    def __init__(self, cluster: LocalCluster, fs: Client, name: str) -> None:
        self._cluster = cluster
        self._fs = fs
        self.name = name
        fs.buckets.create(name)
        for key in KEYS:
            fs.write(f"/{name}/{key}", key.encode(), parents=True)

    def keys(self) -> set[str]:
        return set(stored_files(self._fs, f"/{self.name}"))

    def readable(self) -> set[str]:
        """Return the keys that anyone can read. S3 and the HTTP API must agree."""
        through_s3 = {key for key in self.keys() if _is_served(f"{self._cluster.url_of('s3')}/{self.name}/{key}")}
        through_http = {key for key in self.keys() if _is_served(f"{self._cluster.url}/v1/files/{self.name}/{key}")}
        assert through_s3 == through_http
        return through_s3

    def is_listable(self) -> bool:
        return _is_served(f"{self._cluster.url_of('s3')}/{self.name}?list-type=2")

    def set(self, option: str) -> None:
        done = run_raftfs(self._cluster, "bucket", "set", self.name, option)
        assert done.returncode == 0, done.stderr


def _is_served(url: str) -> bool:
    status = urllib3.request("GET", url, retries=False).status
    assert status in (200, 401, 403), url
    return status == 200


@pytest.fixture
def bucket(cluster: LocalCluster, fs: Client, run: Shell) -> Iterator[Bucket]:
    """The shell's ``$BUCKET``, with a name that is valid for a parametrized test too."""
    name = f"unintended-{fs.history.bookmark().revision}"
    run.environment["BUCKET"] = name
    yield Bucket(cluster, fs, name)
    with suppress(errors.NotFound):  # other tests use this cluster
        fs.shares.delete("/")


@pytest.fixture
def vault(cluster: LocalCluster, fs: Client, bucket: Bucket) -> Bucket:
    return Bucket(cluster, fs, f"{bucket.name}-vault")


def configure_rclone(run: Shell, *lines: str) -> None:
    """Write an ``rclone.conf`` with the remote ``r``, as users have it: without ``no_check_bucket``."""
    variables = run.environment
    remote = [
        "[r]",
        "type = s3",
        "provider = Other",
        "region = us-east-1",
        f"endpoint = {variables['AWS_ENDPOINT_URL']}",
        f"access_key_id = {variables['AWS_ACCESS_KEY_ID']}",
        f"secret_access_key = {variables['AWS_SECRET_ACCESS_KEY']}",
    ]
    (run.directory / ".rclone.conf").write_text("\n".join([*remote, *lines]))


def test_rclone_publishes_only_the_object_that_it_uploads(run: Shell, bucket: Bucket) -> None:
    configure_rclone(run, "acl = public-read")
    run("rclone copy --retries 1 source/a r:$BUCKET/logos/")
    assert bucket.readable() == {"logos/a"}
    assert not bucket.is_listable()


@pytest.mark.parametrize("setting", ["", "acl = private"], ids=["default", "private"])
def test_rclone_uploads_into_a_public_bucket(run: Shell, bucket: Bucket, setting: str) -> None:
    """Debian's rclone sends the ACL private by default, and newer releases only if it is configured."""
    bucket.set("--public")
    configure_rclone(run, setting)
    run("rclone copy --retries 1 --s3-upload-cutoff 5M source/x r:$BUCKET/new/")  # in parts
    run("rclone copy --retries 1 source/a r:$BUCKET/new/")
    assert bucket.readable() == KEYS | {"new/a", "new/large"}
    assert bucket.is_listable()


@pytest.mark.parametrize("verb", ["cp", "mv"])
def test_s3cmd_leaves_public_access_with_the_bucket(run: Shell, bucket: Bucket, vault: Bucket, verb: str) -> None:
    use_s3cmd(run)
    bucket.set("--public")

    run(f"s3cmd {verb} s3://$BUCKET/top s3://$BUCKET-vault/out")
    assert vault.keys() == KEYS | {"out"}
    assert vault.readable() == set()

    run(f"s3cmd {verb} s3://$BUCKET/site/a s3://$BUCKET/within")
    run(f"s3cmd {verb} s3://$BUCKET-vault/top s3://$BUCKET/into")
    sources = {"top", "site/a"} if verb == "cp" else set()
    assert bucket.readable() == {"drafts/a", "within", "into"} | sources

    bucket.set("--private")
    assert bucket.readable() == set()


def test_s3cmd_copies_the_acl_that_an_object_has_itself(run: Shell, bucket: Bucket, vault: Bucket) -> None:
    use_s3cmd(run)
    run("s3cmd setacl --acl-public s3://$BUCKET/top && s3cmd mv s3://$BUCKET/top s3://$BUCKET-vault/out")
    assert vault.readable() == {"out"}


def share(fs: Client, bucket: Bucket, kind: str) -> tuple[str, set[str]]:
    """Create one of SHARES. Return its path, and the keys that it publishes."""
    pattern, listing, keys = SHARES[kind]
    path = pattern.format(bucket.name)
    fs.shares.create(path, public=True, listing=listing)
    assert bucket.readable() == keys
    return path, keys


@pytest.mark.parametrize("kind", SHARES)
def test_mc_does_not_absorb_a_share(run: Shell, cluster: LocalCluster, fs: Client, bucket: Bucket, kind: str) -> None:
    use_mc(run)
    path, keys = share(fs, bucket, kind)
    for _ in range(2):
        run("mc anonymous set download r/$BUCKET/site/")
        assert bucket.readable() == keys | {"site/a"}

    if path == f"/{bucket.name}":  # the path would name the policy too
        (name,) = (one.name for one in fs.shares.list() if one.path == path and not one.policy)
        deleted = run_raftfs(cluster, "share", "delete", name)
    else:
        deleted = run_raftfs(cluster, "share", "delete", path)
    assert deleted.returncode == 0, deleted.stderr
    assert bucket.readable() == {"site/a"}
    assert not bucket.is_listable()


@pytest.mark.parametrize("kind", SHARES)
def test_mc_never_calls_a_shared_bucket_private(run: Shell, fs: Client, bucket: Bucket, kind: str) -> None:
    def permission() -> str:
        return str(json.loads(run("mc anonymous get --json r/$BUCKET"))["permission"])

    use_mc(run)
    assert permission() == "private"
    share(fs, bucket, kind)
    assert permission() != "private"


@pytest.mark.parametrize("has_policy", [False, True], ids=["alone", "with a policy"])
@pytest.mark.parametrize("kind", SHARES)
def test_mc_ends_a_share_or_fails(run: Shell, fs: Client, bucket: Bucket, kind: str, has_policy: bool) -> None:
    use_mc(run)
    path, keys = share(fs, bucket, kind)
    by_policy = set()
    if has_policy:
        run("mc anonymous set download r/$BUCKET/site/")
        by_policy = {"site/a"}

    target = path if path.startswith(f"/{bucket.name}/") else f"/{bucket.name}"
    if kind == "directory":  # with the slash, which mc needs to find the share's statement
        target += "/"
    result = json.loads(run(f"mc anonymous set --json none r{target} || true"))
    if result["status"] == "success":
        assert bucket.readable() == by_policy
    else:
        assert "raftfs " in result["error"]["cause"]["message"], "the error names the command that ends the share"
        assert bucket.readable() == keys | by_policy
    if kind in ("bucket", "directory"):
        assert result["status"] == "success", "mc has removed the share's statement"
