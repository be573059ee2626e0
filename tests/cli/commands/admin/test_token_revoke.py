"""``raftfs token revoke`` offers to revoke the token's shares."""

import json
import os
import pty
import subprocess
from collections.abc import Iterator

import pytest

from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command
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


def test_shares_option_also_revokes_the_shares_of_the_token(raftfs: Raftfs) -> None:
    assert raftfs("token", "revoke", "--shares", "stolen").out == "stolen: revoked, with 1 share\n"
    assert _share_count(raftfs) == 0


def test_revoke_without_a_terminal_suggests_a_working_command(raftfs: Raftfs) -> None:
    done = raftfs("token", "revoke", "stolen")
    assert (done.code, done.out, _share_count(raftfs)) == (0, "stolen: revoked\n", 1)
    assert raftfs(*done.err.partition("run: raftfs ")[2].split()).code == 0
    assert _share_count(raftfs) == 0


def test_keep_shares_option_keeps_the_shares(raftfs: Raftfs) -> None:
    done = raftfs("token", "revoke", "--keep-shares", "--json", "stolen")
    assert (len(json.loads(done.out)["kept_shares"]), done.err, _share_count(raftfs)) == (1, "", 1)


@pytest.mark.parametrize(("typed", "left"), [(b"y\n", 0), (b"n\n", 1)])
def test_revoke_prompts_about_shares_on_a_terminal(raftfs: Raftfs, typed: bytes, left: int) -> None:
    ours, theirs = pty.openpty()
    try:
        os.write(ours, typed)
        command = [*raftfs_command(), "token", "revoke", "stolen"]
        subprocess.run(command, stdin=theirs, stderr=theirs, stdout=subprocess.DEVNULL, check=True, timeout=60)
        assert b"stolen created 1 share" in os.read(ours, 65536)
    finally:
        os.close(ours)
        os.close(theirs)
    assert _share_count(raftfs) == left
    assert "stolen" not in raftfs("token", "list").out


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
