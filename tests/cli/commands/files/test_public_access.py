"""The commands that say whether something is public, and why."""

import json
import re

import pytest

from raftfs import limits
from raftfs.testing import LocalCluster


@pytest.fixture(scope="module")
def cluster():
    with LocalCluster(nodes=1) as cluster:
        yield cluster


@pytest.fixture
def fs(cluster):
    with cluster.client() as fs:
        for key in ("shared/a", "policy/a", "private/a"):
            fs.write(f"/site/{key}", b"1", parents=True)
        yield fs
        fs.remove("/site", recursive=True)


def publish(fs):
    fs.shares.create("/site/shared", public=True)
    statement = {
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": "arn:aws:s3:::site/policy/*",
    }
    fs.buckets.set_policy("site", json.dumps({"Statement": statement}))
    fs.write("/site/flag", b"1", public=True)


def answer(result):
    assert result.code == 0, result.err
    found = re.search(r"^public  +(.*)", result.out, re.MULTILINE)
    return found and found[1]


def test_stat_names_the_share_policy_or_acl(raftfs, fs):
    publish(fs)
    expected = {
        "/site/shared": "yes, through the public share of /site/shared",
        "/site/shared/a": "yes, through the public share of /site/shared",
        "/site/policy": "no, but files in it are, through the bucket policy of /site",
        "/site/policy/a": "yes, through the bucket policy of /site",
        "/site/flag": "yes, through the ACL public-read of /site/flag",
        "/site/private": None,
        "/site/private/a": None,
    }
    assert {path: answer(raftfs("stat", path)) for path in expected} == expected
    (source,) = json.loads(raftfs("stat", "--json", "/site/policy/a").out)["public_sources"]
    assert (source["type"], source["is_suspended"]) == ("policy", False)

    assert raftfs("bucket", "set", "site", "--block-public", "all").code == 0
    assert answer(raftfs("stat", "/site/flag")) == "no, despite the ACL public-read of /site/flag"


def test_find_lists_what_anyone_can_read(raftfs, fs):
    before = fs.write("/site/old", b"1", public=True).revision
    fs.remove("/site/old")
    publish(fs)
    found = raftfs("find", "/", "--public")
    assert found.out.split() == ["/site/flag", "/site/policy/a", "/site/shared", "/site/shared/a"]
    assert "public through the public share of /site/shared: 2 paths" in found.err
    assert "public through the bucket policy of /site: 1 path" in found.err
    assert raftfs("find", "/site", "--public", "--name", "a").out.split() == ["/site/policy/a", "/site/shared/a"]
    assert raftfs("find", "/site/policy/a", "/site/private/a", "--public").out.split() == ["/site/policy/a"]
    assert raftfs("find", "/site", "--public", "--revision", str(before)).out.split() == ["/site/old"]

    assert raftfs("bucket", "set", "site", "--block-public", "ignore_public_acls").code == 0
    found = raftfs("find", "/site", "--public")
    assert found.out.split() == ["/site/policy/a"]
    assert "not listed, because suspended: their own ACL public-read: 1 path" in found.err


def test_bucket_show_searches_the_acls_of_files(raftfs, fs):
    def listed():
        return raftfs("bucket", "list").out.splitlines()[1].split()[-1]

    assert (answer(raftfs("bucket", "show", "site")), listed()) == ("no", "no")
    with fs.transaction() as changes:
        for number in range(limits.TRANSACTION_OPERATIONS_MAX):
            changes.write(f"/site/many/{number}", b"", parents=True)
    while fs.buckets.show("site").quota.files <= limits.PAGE_ENTRIES_DEFAULT:
        fs.copy("/site/many", f"/site/many-{fs.revision()}")
    assert (answer(raftfs("bucket", "show", "site")), listed()) == ("no", "?")

    fs.write("/site/zz", b"1", public=True)
    assert answer(raftfs("bucket", "show", "site")) == "yes, through the ACL public-read of /site/zz"
    assert json.loads(raftfs("bucket", "show", "site", "--json").out)["is_public"]
    assert "/site/zz" in raftfs("find", "/site", "--public").out
    assert answer(raftfs("bucket", "set", "site", "--private")) == "no"
    assert not fs.stat("/site/zz").public

    fs.shares.set_public("/site/zz")
    assert raftfs("bucket", "set", "site", "--ownership", "BucketOwnerEnforced").code == 0
    assert (answer(raftfs("bucket", "show", "site")), listed()) == ("no", "no")


def test_share_delete_names_what_keeps_a_path_public(raftfs, fs):
    publish(fs)
    for path, cause in (
        ("/site/shared/a", "it is public through the public share of /site/shared"),
        ("/site/policy", "files in it are public through the bucket policy of /site"),
    ):
        result = raftfs("share", "delete", path)
        assert result.code != 0
        assert cause in result.err
        assert raftfs(*re.search("`raftfs (.*?)`", result.err)[1].split()).code == 0
        assert "is not shared" in raftfs("share", "delete", path).err
    assert "the ACL public-read of /site/flag" in raftfs("share", "delete", "/site").err


@pytest.mark.parametrize(
    ("suspend", "activate"),
    [
        ("bucket set site --block-public all", "bucket set site --block-public block_public_acls"),
        ("bucket set site --ownership BucketOwnerEnforced", "bucket set site --ownership ObjectWriter"),
        ("cluster settings ignore_public_acls=1", "cluster settings ignore_public_acls="),
        ("bucket set site --block-public all", "apply block.toml"),
        ("cluster settings ignore_public_acls=1", "apply settings.toml"),
    ],
)
def test_a_command_says_that_it_activates_suspended_access(raftfs, fs, home, suspend, activate):
    (home / "block.toml").write_text('[[directories]]\npath = "/site"\nblock_public = {block_public_acls = true}\n')
    (home / "settings.toml").write_text("[settings]\nignore_public_acls = 0\n")
    assert raftfs(*suspend.split()).code == 0
    idle = raftfs(*activate.split())
    assert (idle.code, idle.err) == (0, "")

    assert raftfs("bucket", "set", "site", "--block-public", "none").code == 0
    fs.write("/site/flag", b"1", public=True)
    assert raftfs(*suspend.split()).err == ""
    warning = raftfs(*activate.split()).err
    assert "suspended public access is in effect now, including the ACL public-read of /site/flag" in warning
    assert raftfs(*re.search("`raftfs (.*?)`", warning)[1].split()).out == "/site/flag\n"
    assert raftfs(*activate.split()).err == ""


def test_a_rollback_publishes_nothing_and_ends_later_acls(raftfs, fs):
    for name in ("revoked", "untouched", "deleted"):
        fs.write(f"/site/{name}", b"1", public=True)
    then = str(fs.revision())
    fs.shares.set_public("/site/revoked", False)
    fs.shares.set_public("/site/private/a", True)
    fs.remove("/site/deleted")
    assert raftfs("snapshot", "restore", "/site", "--revision", then).code == 0
    assert fs.exists("/site/deleted")
    assert raftfs("find", "/site", "--public").out == "/site/untouched\n"
    assert json.loads(raftfs("snapshot", "restore", "/site", "--revision", then, "--json").out)["restored"] == []
