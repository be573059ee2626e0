"""Bucket policies as mc writes them."""

import json

import pytest
import urllib3

from raftfs import Client
from raftfs.common.buckets import PublicAccessBlock
from tests.system.s3_clients.client_setup import use_mc
from tests.system.s3_clients.conftest import Shell


def test_mc_anonymous_sets_reads_back_and_removes_policies(run: Shell, fs: Client) -> None:
    def statuses() -> list[str]:
        targets = ("/dir/a", "/dir.txt", "/top", "", "?prefix=dir", "?prefix=dir/")
        return [run(f"curl -so /dev/null -w '%{{http_code}}' $AWS_ENDPOINT_URL/$BUCKET'{one}'") for one in targets]

    use_mc(run)
    for key in ("dir/a", "dir.txt", "top"):
        fs.write(f"/{run.bucket}/{key}", b"x", parents=True)
    run("mc anonymous set download r/$BUCKET/dir")
    assert statuses() == ["200", "200", "403", "403", "200", "403"]
    assert "`download`" in run("mc anonymous get r/$BUCKET/dir")
    assert run("mc anonymous list r/$BUCKET").strip() == f"{run.bucket}/dir* => readonly"
    assert len(run("mc anonymous links --recursive r/$BUCKET/dir").split()) == 2
    run("mc anonymous set none r/$BUCKET/dir && mc anonymous set download r/$BUCKET")
    assert statuses() == ["200"] * 6
    assert "allow_anonymous_writes" in run("mc anonymous set public r/$BUCKET 2>&1 || true")
    run("mc anonymous set none r/$BUCKET")
    assert statuses() == ["403"] * 6
    assert "`private`" in run("mc anonymous get r/$BUCKET")


class Site:
    """A bucket with the keys ``top`` and ``dir/a``."""

    def __init__(self, run: Shell, fs: Client) -> None:
        use_mc(run)
        self.run = run
        self.path = f"/{run.bucket}"
        for key in ("top", "dir/a"):
            fs.write(f"{self.path}/{key}", b"x", parents=True)

    def readable(self) -> list[str]:
        url = self.run.environment["AWS_ENDPOINT_URL"] + self.path
        return [key for key in ("top", "dir/a") if urllib3.request("GET", f"{url}/{key}").status == 200]

    def shown(self) -> str:
        return str(json.loads(self.run("mc anonymous get --json r/$BUCKET"))["permission"])

    def error_of(self, arguments: str) -> str:
        return self.run(f"mc anonymous set {arguments} 2>&1 && exit 1 || true")


@pytest.fixture
def site(run: Shell, fs: Client) -> Site:
    return Site(run, fs)


def test_mc_sees_and_ends_a_public_acl(site: Site, run: Shell, fs: Client) -> None:
    for options, shown in (({}, "download"), ({"expires_s": 3600}, "download"), ({"listing": False}, "custom")):
        fs.shares.create(site.path, public=True, **options)
        assert (site.shown(), site.readable()) == (shown, ["top", "dir/a"])
        run("mc anonymous set none r/$BUCKET")
        assert (site.shown(), site.readable(), fs.buckets.show(run.bucket).is_public) == ("private", [], False)

    fs.shares.create(site.path, public=True)
    run("mc anonymous set download r/$BUCKET")
    assert fs.buckets.show(run.bucket).public
    run("mc anonymous set none r/$BUCKET")
    assert site.readable() == []


def test_mc_keeps_other_statements_when_it_ends_the_acl(site: Site, run: Shell, fs: Client) -> None:
    run("mc anonymous set download r/$BUCKET/dir/")
    fs.shares.create(site.path, public=True)
    run("mc anonymous set none r/$BUCKET")
    assert (site.shown(), site.readable()) == ("custom", ["dir/a"])


def test_mc_does_not_revive_a_suspended_acl(site: Site, run: Shell, fs: Client) -> None:
    fs.shares.create(site.path, public=True)
    fs.buckets.set(run.bucket, public_access_block=PublicAccessBlock(ignore_public_acls=True))
    assert site.shown() == "private"
    run("mc anonymous set download r/$BUCKET/dir/")
    fs.buckets.set(run.bucket, public_access_block=None)
    assert site.readable() == ["dir/a"]


def test_mc_fails_if_a_share_stays_in_effect(site: Site, run: Shell, fs: Client) -> None:
    fs.shares.create(f"{site.path}/dir", public=True)
    for target in ("r/$BUCKET", "r/$BUCKET/dir"):
        assert f"raftfs bucket set {run.bucket} --private" in site.error_of(f"none {target}")
    for _ in range(2):  # a provisioning script that runs again changes nothing either, but must succeed
        run("mc anonymous set download r/$BUCKET/one/ && mc anonymous set download r/$BUCKET/two/")
    assert "changes nothing" in site.error_of("none r/$BUCKET/dir")
    for prefix in ("dir", "one", "two"):
        run(f"mc anonymous set none r/$BUCKET/{prefix}/")
    assert (site.shown(), site.readable()) == ("private", [])

    fs.shares.create(site.path, public=True, expires_s=3600)
    assert "changes nothing" in site.error_of("none r/$BUCKET/dir/")
    run("mc anonymous set download r/$BUCKET/dir/")
    assert "still public" in site.error_of("none r/$BUCKET/dir/")
    assert fs.buckets.show_policy(run.bucket) is None
    fs.shares.delete(site.path)

    for listing in (True, False):
        fs.shares.create("/", public=True, listing=listing)
        try:
            assert site.shown() != "private"
            assert "raftfs share delete /" in site.error_of("none r/$BUCKET")
        finally:
            fs.shares.delete("/")
    assert site.readable() == []
