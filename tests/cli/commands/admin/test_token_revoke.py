"""``raftfs token revoke`` ends the token's links, and lists its public shares."""

import json
from collections.abc import Iterator

import pytest

from raftfs.testing import LocalCluster
from tests.cli.conftest import NO_ELECTIONS, Raftfs


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1, auth=True, **NO_ELECTIONS) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def _stolen(raftfs: Raftfs, cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RAFTFS_TOKEN", f"@{cluster.token}")
    raftfs("token", "revoke", "--shares", "stolen")
    assert raftfs("token", "create", "stolen", "writer:/", "--secret-to", "stolen").code == 0
    assert raftfs("--token", "@stolen", "share", "create", "/").code == 0


def _share_count(raftfs: Raftfs) -> int:
    return len(json.loads(raftfs("share", "list", "--json").out)["shares"])


def test_link_ends_and_public_share_is_listed(raftfs: Raftfs) -> None:
    assert raftfs("--token", "@stolen", "share", "create", "/", "--public").code == 0
    done = raftfs("token", "revoke", "stolen")
    (left,) = json.loads(raftfs("share", "list", "--json").out)["shares"]
    assert (done.code, done.out, left["type"]) == (0, "stolen: revoked, with 1 share\n", "public")
    assert f"  {left['name']}  public share  /\n" in done.err
    assert raftfs("token", "revoke", "--shares", "stolen").code == 0
    assert _share_count(raftfs) == 0


def test_shares_option_also_revokes_the_public_shares(raftfs: Raftfs) -> None:
    assert raftfs("--token", "@stolen", "share", "create", "/", "--public").code == 0
    done = raftfs("token", "revoke", "--shares", "stolen")
    assert (done.out, done.err, _share_count(raftfs)) == ("stolen: revoked, with 2 shares\n", "", 0)


@pytest.mark.parametrize(
    ("words", "is_shortened"),
    [([], True), (["--public"], True), (["--expires", "2h"], True), (["--expires", "1m"], False)],
)
def test_share_reports_that_it_expires_with_the_token(raftfs: Raftfs, words: list[str], is_shortened: bool) -> None:
    assert raftfs("token", "create", "brief", "writer:/", "--expires", "1h", "--secret-to", "brief").code == 0
    assert (
        "expires with your token" in raftfs("--token", "@brief", "share", "create", "/", *words).err
    ) == is_shortened
    assert raftfs("token", "revoke", "--shares", "brief").out == "brief: revoked, with 1 share\n"


def test_public_files_are_found_and_made_private(raftfs: Raftfs, cluster: LocalCluster) -> None:
    with cluster.client() as fs:
        for path in ("/site/a", "/site/d/b", "/site/d/c", "/elsewhere"):
            fs.write(path, b"x", parents=True, public=True)
        fs.write("/site/private", b"x")
    assert raftfs("find", "/site", "--public").out.split() == ["/site/a", "/site/d/b", "/site/d/c"]
    assert "public-read" in raftfs("stat", "/site/a").out
    assert raftfs("share", "delete", "/site/a").out == "/site/a: revoked\n"
    assert "public-read" not in raftfs("stat", "/site/a").out
    assert raftfs("share", "revoke-acls", "/site").out == "/site: ACLs revoked: 2\n"
    assert raftfs("find", "--public").out == "/elsewhere\n"


def test_descendants_are_listed_and_revoked(raftfs: Raftfs) -> None:
    raftfs("token", "create", "lead", "admin:/team", "--expires", "1h", "--secret-to", "lead")
    created = raftfs("--token", "@lead", "token", "create", "planted", "reader:/team")
    assert "planted cannot outlive its creator" in created.err
    _, row = raftfs("token", "list", "--descendants-of", "lead").out.splitlines()
    assert (row.split()[0], row.split()[-1]) == ("planted", "lead")
    advice = raftfs("token", "revoke", "lead").err.partition("run: raftfs ")[2]
    assert raftfs(*advice.split()).out == "lead: revoked, with its descendants\n  tokens: planted\n"
    assert "planted" not in raftfs("token", "list").out
