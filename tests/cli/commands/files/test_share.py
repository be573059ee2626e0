"""``raftfs share``: creating, listing and revoking shares."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.cli.conftest import Done, Raftfs


@pytest.fixture(autouse=True)
def file(home: Path, raftfs: Raftfs) -> None:
    assert raftfs("mkdir", "-p", "/photos").code == 0
    (home / "a.txt").write_text("shared")
    assert raftfs("put", "a.txt", "/photos/a.txt").code == 0


def test_a_link_is_printed_alone_and_listed_until_it_is_revoked(raftfs: Raftfs) -> None:
    made = raftfs("share", "/photos/a.txt", "--for", "12h")
    assert made.code == 0
    assert "/s/" in made.out
    assert made.out.count("\n") == 1
    assert "works only on this host" in made.err
    listed = raftfs("share", "--list").out
    assert made.out.strip().rpartition("/")[2] not in listed
    assert listed.splitlines()[1].split()[1] == "link"
    assert raftfs("share", "--revoke", made.out.strip()).code == 0
    assert raftfs("share", "--list").out == ""
    assert raftfs("share", "--revoke", "/photos/a.txt").code != 0


def test_a_password_comes_from_standard_input(process: Callable[..., Done], raftfs: Raftfs) -> None:
    assert process("share", "/photos", "--password", stdin="").code != 0
    done = process("share", "/photos", "--password", "--json", stdin="open sesame\n")
    assert done.code == 0, done.err
    assert json.loads(done.out)["path"] == "/photos"
    (entry,) = json.loads(raftfs("share", "--list", "--json").out)["shares"]
    assert entry["password"]
    assert raftfs("share", "--revoke", entry["name"]).code == 0


def test_a_path_for_everybody(raftfs: Raftfs) -> None:
    assert raftfs("share", "/photos", "--public").out.endswith("/v1/files/photos\n")
    assert " public " in raftfs("share", "--list").out
    assert raftfs("share", "--revoke", "/photos").code == 0


@pytest.mark.parametrize(
    "words",
    [
        (), ("/photos", "--list"), ("--list", "--for", "7d"), ("/photos", "--for", "366d"), ("/photos", "--for", "0d"),
        ("/photos", "--for", "soon"), ("/photos", "--public", "--password"), ("/no",),
    ],
)  # fmt: skip
def test_mistakes_make_no_share(raftfs: Raftfs, words: tuple[str, ...]) -> None:
    assert raftfs("share", *words).code != 0
    assert raftfs("share", "--list").out == ""
