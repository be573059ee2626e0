"""``raftfs bucket`` and ``raftfs history-policy``, and their settings in apply files."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftfs.testing import LocalCluster
from raftfs_cli.arguments.completion import complete_bucket_name
from raftfs_cli.terminal.exit_codes import INTERRUPTED
from tests.cli.conftest import CliResult, Raftfs
from tests.cli.terminal.typed_answers import QUESTION, terminal


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1) as cluster:
        yield cluster


def test_restore_over_a_recreated_bucket_says_how_to_reveal_its_versions(raftfs: Raftfs, cluster: LocalCluster) -> None:
    assert raftfs("bucket", "create", "recreated", "--versioning").code == 0
    with cluster.client() as fs:
        first = fs.write("/recreated/key", b"first")
        revision = fs.write("/recreated/key", b"second").revision
        fs.buckets.delete("recreated", force=True)
        fs.buckets.create("recreated")
        restored = raftfs("trash", "restore", "/recreated", "--replace", "--revision", str(revision))
        assert raftfs(*restored.err.split("`")[1].split()[1:]).code == 0
        assert fs.history.show("/recreated/key", first.version_id) is not None
        fs.buckets.delete("recreated", force=True)


def test_set_changes_only_what_it_names(raftfs: Raftfs, home: Path) -> None:
    assert raftfs("bucket", "create", "site").code == 0
    assert complete_bucket_name("si") == ["site"]
    options = (
        "--versioning",
        "--history-age",
        "6mo",
        "--public",
        "--tag",
        "a=1",
        "--tag",
        "b=2",
        "--quota-bytes",
        "1K",
    )
    assert raftfs("bucket", "set", "site", *options, "--cors-origin", "https://example.org").code == 0
    options = ("--tag", "a=", "--quota-files", "9", "--history-versions", "50", "--block-public", "ignore_public_acls")
    shown = [" ".join(line.split()) for line in raftfs("bucket", "set", "raftfs:/site/", *options).out.splitlines()]
    assert shown[3:] == [
        "quota 9 files and 1.0 KiB, including kept versions",
        "versioning enabled",
        "history policy 50 versions for 180d",
        "expendable history no",
        "object lock off",
        "public no, despite a public share",
        "public access block ignore_public_acls",
        "ownership none",
        "cors https://example.org: GET, PUT, POST, DELETE, HEAD",
        "tags b=2",
        "notifications none",
    ]
    assert "make it private first" in raftfs("bucket", "set", "site", "--ownership", "BucketOwnerEnforced").err

    (home / "cors.json").write_text('[{"origins": ["*"], "methods": ["PATCH"]}]')
    assert "PATCH" in raftfs("bucket", "set", "site", "--private", "--cors", "cors.json").err
    assert json.loads(raftfs("bucket", "show", "site", "--json").out)["public"]
    changed = json.loads(raftfs("bucket", "set", "site", "--private", "--cors", "none", "--json").out)
    assert (changed["public"], changed["cors"]) == (False, None)
    partly = raftfs("bucket", "set", "site", "--block-public", "all", "--public")
    assert "already changed: public_access_block" in partly.err
    ignored = raftfs("bucket", "set", "site", "--block-public", "ignore_public_acls", "--public")
    assert (ignored.code != 0, "is not public" in ignored.err) == (True, True)
    for wrong in ((), ("--history-age", "6m"), ("--block-public", "acls"), ("--tag", "a")):
        assert raftfs("bucket", "set", "site", *wrong).code == 2


def test_losing_versions_needs_a_confirmation(cluster: LocalCluster, raftfs: Raftfs) -> None:
    assert raftfs("bucket", "create", "docs", "--versioning").code == 0
    assert raftfs("quota", "/docs", "--bytes", "1K").code == 0
    with cluster.client() as client:
        client.write("/docs/a", b"123")
        newest = client.write("/docs/a", b"4")
    assert raftfs("history", "list", "/docs/a").out.splitlines()[1].split()[-1] == newest.version_id
    assert raftfs("quota", "/docs").out.splitlines()[-1].split()[:4] == ["kept", "bytes", "3", "(count"]
    assert ["1", "none", "1", "1024", "1", "3", "yes", "/docs"] in map(
        str.split, raftfs("quota", "--all").out.split("\n")
    )
    assert "--force" in raftfs("bucket", "delete", "docs").err
    for words in (
        ("history-policy", "set", "/docs", "--age", "1y"),
        ("history-policy", "remove", "/docs"),
        ("bucket", "set", "docs", "--history-versions", "100"),
        ("bucket", "delete", "docs", "--force"),
        ("lifecycle", "set", "/docs", "--history", "90d"),
    ):
        with terminal("n"):
            assert raftfs(*words).code == INTERRUPTED, words
    assert ["/docs", "unlimited", "1", "3", "B"] in map(str.split, raftfs("history-policy", "list").out.splitlines())

    assert "cannot shorten the cluster's history" in raftfs("history-policy", "set", "/docs", "--versions", "3").err
    with terminal("n"):
        raised = raftfs("history-policy", "set", "/docs", "--unlimited")
    assert (raised.code, QUESTION in raised.err) == (0, False)
    assert "unlimited, inherited from /docs" in raftfs("history-policy", "show", "/docs/a").out
    assert "inherits that of /docs" in raftfs("history-policy", "remove", "/docs/a").err
    assert raftfs("bucket", "delete", "docs", "--force").code == 0
    assert "its bucket was deleted" in raftfs("history-policy", "show", "/docs").out


def test_apply_sets_a_history_policy_and_bucket_settings(raftfs: Raftfs, home: Path) -> None:
    directory = '[[directories]]\npath = "/app"\nversioning = true\n'
    settings = 'ownership = "ObjectWriter"\nblock_public = { block_public_acls = true }\n'
    (home / "a.toml").write_text(f'{directory}{settings}history_age = "1y"\ntags = {{ team = "a" }}\n')
    assert raftfs("apply", "a.toml").out.splitlines()[2:] == [
        "/app: set history policy: 365d",
        "/app: set tags",
        "/app: set ownership",
        "/app: set public access block",
        "6 changes made",
    ]
    assert raftfs("apply", "a.toml").out == "nothing to change\n"
    (home / "a.toml").write_text(f"{directory}history_versions = 100\ntags = {{}}\n")
    with terminal("n"):
        assert raftfs("apply", "a.toml").code == INTERRUPTED
    changes = raftfs("apply", "a.toml").out.splitlines()
    assert changes[:2] == ["/app: set history policy: 100 versions for 365d", "/app: remove tags"]
    for wrong in ('history_age = "6m"', "history_age = 5", "history_versions = true", 'tags = { "<" = "" }'):
        (home / "a.toml").write_text(f"{directory}{wrong}\n")
        assert "a.toml" in raftfs("apply", "--check", "a.toml").err, wrong


def test_cors_file_may_come_from_aws_or_use_the_keys_of_apply_files(raftfs: Raftfs, home: Path) -> None:
    def set_cors(document: object) -> CliResult:
        (home / "cors.json").write_text(json.dumps(document), encoding="utf-16")  # as Windows PowerShell saves it
        return raftfs("bucket", "set", "cors-files", "--cors", "cors.json", "--json")

    raftfs("bucket", "create", "cors-files")
    common = {"id": "app", "origins": ["https://app.example.org"], "methods": ["PUT"], "headers": ["*"]}
    shown = common | {"exposed": ["ETag"], "max_age_s": 3600}
    aws = {
        "ID": "app",
        "AllowedOrigins": ["https://app.example.org"],
        "AllowedMethods": ["PUT"],
        "AllowedHeaders": ["*"],
        "ExposeHeaders": ["ETag"],
        "MaxAgeSeconds": 3600,
    }
    for document in ([aws], {"CORSRules": [aws]}, [common | {"expose_headers": ["ETag"], "max_age_s": "1h"}], [shown]):
        assert json.loads(set_cors(document).out)["cors"] == [shown]
    assert "cors.json: rule 2: origins repeats another key" in set_cors([aws, aws | {"origins": ["*"]}]).err
    assert "cors.json must contain a list of rules" in set_cors(aws).err
    assert json.loads(set_cors({"CORSRules": []}).out)["cors"] is None
