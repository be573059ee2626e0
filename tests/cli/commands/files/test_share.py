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
    created = raftfs("share", "/photos/a.txt", "--for", "12h")
    assert created.code == 0
    assert "/s/" in created.out
    assert created.out.count("\n") == 1
    assert "works only on this host" in created.err
    listed = raftfs("share", "--list").out
    assert created.out.strip().rpartition("/")[2] not in listed
    assert listed.splitlines()[1].split()[1] == "link"
    assert raftfs("share", "--revoke", created.out.strip()).code == 0
    assert raftfs("share", "--list").out == ""
    assert raftfs("share", "--revoke", "/photos/a.txt").code != 0


def test_share_password_is_read_from_stdin(process: Callable[..., CliResult], raftfs: Raftfs) -> None:
    assert process("share", "/photos", "--password", stdin="").code != 0
    done = process("share", "/photos", "--password", "--json", stdin="open sesame\n")
    assert done.code == 0, done.err
    assert json.loads(done.out)["path"] == "/photos"
    (entry,) = json.loads(raftfs("share", "--list", "--json").out)["shares"]
    assert entry["password"]
    assert raftfs("share", "--revoke", entry["name"]).code == 0


def test_public_share_is_created_listed_and_revoked(raftfs: Raftfs) -> None:
    assert raftfs("share", "/photos", "--public").out.endswith("/v1/files/photos\n")
    assert " public " in raftfs("share", "--list").out
    assert raftfs("share", "--revoke", "/photos").code == 0


@pytest.mark.parametrize(
    "words",
    [
        (),
        ("/photos", "--list"),
        ("--list", "--for", "7d"),
        ("/photos", "--for", "366d"),
        ("/photos", "--for", "0d"),
        ("/photos", "--for", "soon"),
        ("/photos", "--public", "--password"),
        ("/no",),
    ],
)
def test_invalid_arguments_create_no_share(raftfs: Raftfs, words: tuple[str, ...]) -> None:
    assert raftfs("share", *words).code != 0
    assert raftfs("share", "--list").out == ""


def test_public_share_without_listing_must_be_revoked_before_it_can_list(raftfs: Raftfs) -> None:
    assert "requires --public" in raftfs("share", "/photos", "--no-listing").err
    assert raftfs("share", "/photos", "--public", "--no-listing").code == 0
    assert "revoke it first" in raftfs("share", "/photos", "--public").err
    assert "public, no listing" in raftfs("share", "--list").out
    assert raftfs("share", "--revoke", "/photos").code == 0
