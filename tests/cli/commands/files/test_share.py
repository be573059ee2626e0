"""``raftfs share``: creating, listing and revoking shares."""

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.cli.conftest import CliResult, Raftfs


@pytest.fixture(autouse=True)
def file(home: Path, raftfs: Raftfs) -> None:
    assert raftfs("mkdir", "-p", "/photos").code == 0
    (home / "a.txt").write_text("shared")
    assert raftfs("put", "a.txt", "/photos/a.txt").code == 0


def test_share_link_is_printed_once_and_listed_until_revoked(raftfs: Raftfs) -> None:
    created = raftfs("share", "create", "/photos/a.txt", "--expires", "12h")
    assert created.code == 0
    assert "/s/" in created.out
    assert created.out.count("\n") == 1
    assert "works only on this host" in created.err
    listed = raftfs("share", "list").out
    assert created.out.strip().rpartition("/")[2] not in listed
    assert listed.splitlines()[1].split()[1] == "link"
    assert raftfs("share", "delete", created.out.strip()).code == 0
    assert raftfs("share", "list").out == ""
    assert raftfs("share", "delete", "/photos/a.txt").code != 0


def test_share_password_is_read_from_stdin(process: Callable[..., CliResult], raftfs: Raftfs) -> None:
    assert process("share", "create", "/photos", "--password", stdin="").code != 0
    done = process("share", "create", "/photos", "--password", "--json", stdin="open sesame \r\n")
    assert done.code == 0, done.err
    assert json.loads(done.out)["path"] == "/photos"
    (entry,) = json.loads(raftfs("share", "list", "--json").out)["shares"]
    assert entry["password"]
    assert raftfs("share", "delete", entry["name"]).code == 0


def test_public_share_is_created_listed_and_revoked(raftfs: Raftfs) -> None:
    assert raftfs("share", "create", "/photos", "--public").out.endswith("/v1/files/photos\n")
    assert " public " in raftfs("share", "list").out
    assert raftfs("share", "delete", "/photos").code == 0


@pytest.mark.parametrize(
    "words",
    [
        (),
        ("/photos", "--expires", "366d"),
        ("/photos", "--expires", "0d"),
        ("/photos", "--expires", "soon"),
        ("/photos", "--public", "--password"),
        ("/no",),
    ],
)
def test_invalid_arguments_create_no_share(raftfs: Raftfs, words: tuple[str, ...]) -> None:
    assert raftfs("share", "create", *words).code != 0
    assert raftfs("share", "list").out == ""


def test_public_share_without_listing_must_be_revoked_before_it_can_list(raftfs: Raftfs) -> None:
    assert "requires --public" in raftfs("share", "create", "/photos", "--no-listing").err
    assert raftfs("share", "create", "/photos", "--public", "--no-listing").code == 0
    assert "revoke it first" in raftfs("share", "create", "/photos", "--public").err
    assert "public, no listing" in raftfs("share", "list").out
    assert raftfs("share", "delete", "/photos").code == 0
