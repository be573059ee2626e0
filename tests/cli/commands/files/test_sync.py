"""``raftfs sync`` and ``diff`` between a local directory and a store, and between two stores."""

import json
import os
import re
import signal
import subprocess
import time
from pathlib import Path

import pytest

from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command
from raftfs_cli.commands.files.sync import SyncSide, parse_sync_side
from raftfs_cli.terminal import exit_codes
from tests.cli.conftest import CliResult, Raftfs
from tests.support.clusters import NO_ELECTIONS


@pytest.fixture
def photos(home: Path) -> Path:
    (home / "photos" / "a").mkdir(parents=True)
    (home / "photos" / "a" / "one.jpg").write_text("one")
    (home / "photos" / "two [2].jpg").write_text("two")
    return home / "photos"


def test_dry_run_that_skips_a_file_does_not_claim_to_have_synced(raftfs: Raftfs, photos: Path, home: Path) -> None:
    (home / "outside").write_text("secret")
    (photos / "link").symlink_to(home / "outside")
    done = raftfs("sync", "--dry-run", "photos", "raftfs:/not-synced")
    assert done.code != 0
    assert done.err.endswith("raftfs: 1 path cannot be uploaded; nothing was changed\n")


def test_sync_round_trips_a_directory_and_diff_shows_changes(raftfs: Raftfs, photos: Path, home: Path) -> None:
    done = raftfs("sync", "--dry-run", "photos", "raftfs:/there")
    assert (done.code, done.out) == (0, "would send a/one.jpg\nwould send two [2].jpg\n")
    assert raftfs("ls", "/there").code == exit_codes.NOT_FOUND
    done = raftfs("sync", "photos", "raftfs:/there")
    assert sorted(done.out.splitlines()[:2]) == ["sent /there/a/one.jpg", "sent /there/two [2].jpg"]
    assert raftfs("diff", "photos", "raftfs:/there") == CliResult(0, "", "")

    (photos / "a" / "one.jpg").write_text("ONE")
    (photos / "two [2].jpg").unlink()
    done = raftfs("diff", "raftfs:/there", "photos")
    assert (done.code, done.out) == (1, "~ a/one.jpg\n- two [2].jpg\n")
    assert raftfs("diff", "photos", "raftfs:/there").out == "~ a/one.jpg\n+ two [2].jpg\n"
    done = raftfs("sync", "--delete", "--json", "photos", "raftfs:/there")
    found = json.loads(done.out)
    assert (found["changed"], found["removed"], found["unchanged"]) == (["a/one.jpg"], ["two [2].jpg"], 0)
    assert raftfs("sync", "-q", "raftfs:/there", "back").out == ""
    assert (home / "back" / "a" / "one.jpg").read_text() == "ONE"


def test_first_matching_filter_pattern_wins(raftfs: Raftfs, photos: Path) -> None:
    def sent(*patterns: str) -> list[str]:
        return raftfs("sync", "--dry-run", *patterns, "photos", "raftfs:/patterns").out.splitlines()

    (photos / "a" / "notes.txt").touch()
    assert sent("--include", "*/", "--include=*.jpg", "--exclude", "*") == [
        "would send a/one.jpg",
        "would send two [2].jpg",
    ]
    assert sent("--exclude", "a/", "--include", "*/", "--include=*.jpg", "--exclude=*") == ["would send two [2].jpg"]
    assert sent("--exclude=one.*") == ["would send a/notes.txt", "would send two [2].jpg"]
    done = raftfs("sync", "--exclude", "/", "photos", "raftfs:/patterns")
    assert (done.code, done.err) == (exit_codes.USAGE, "raftfs: the pattern '/' cannot match any name\n")


def test_two_way_sync_propagates_changes_in_both_directions(
    raftfs: Raftfs, photos: Path, home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(home / "state"))
    assert raftfs("sync", "--both", "photos", "raftfs:/both", "--dry-run").out == (
        "would send a/one.jpg\nwould send two [2].jpg\n"
    )
    done = raftfs("sync", "--both", "photos", "raftfs:/both")
    assert (done.code, done.out.splitlines()[:2]) == (0, ["sent a/one.jpg", "sent two [2].jpg"])
    (photos / "a" / "one.jpg").unlink()
    raftfs("put", "photos/two [2].jpg", "/both/three.jpg")
    lines = raftfs("sync", "--both", "raftfs:/both", "photos").out.splitlines()
    assert lines[:2] == ["fetched three.jpg", "removed a/one.jpg in the store"]
    done = raftfs("sync", "--both", "--delete", "photos", "raftfs:/both")
    assert (done.code, "omit --delete" in done.err) == (exit_codes.USAGE, True)
    assert raftfs("sync", "--both", "raftfs:/both", "raftfs:/x").code == exit_codes.USAGE


def test_delete_is_skipped_if_a_source_file_is_unreadable(raftfs: Raftfs, photos: Path) -> None:
    raftfs("sync", "photos", "raftfs:/kept")
    (photos / "a" / "one.jpg").unlink()
    (photos / "link").symlink_to("gone")
    done = raftfs("sync", "--delete", "photos", "raftfs:/kept")
    assert done.code == exit_codes.FAILURE
    assert done.err.splitlines() == [
        "raftfs: not sent: photos/link: No such file or directory",
        "raftfs: 1 path could not be uploaded, so --delete was skipped and these entries remain in DST: a/one.jpg",
    ]
    assert raftfs("cat", "/kept/a/one.jpg").out == "one"


def test_diff_fails_if_a_local_file_cannot_be_compared(raftfs: Raftfs, photos: Path) -> None:
    raftfs("sync", "photos", "raftfs:/compared")
    (photos / "link").symlink_to("gone")
    message = "raftfs: not compared: photos/link: No such file or directory\n"
    assert raftfs("diff", "raftfs:/compared", "photos") == CliResult(1, "", message)
    assert raftfs("diff", "photos", "raftfs:/compared") == CliResult(1, "", message)
    done = raftfs("diff", "--json", "raftfs:/compared", "photos")
    assert (done.code, json.loads(done.out)["skipped"]) == (
        1,
        [{"local": "photos/link", "detail": "photos/link: No such file or directory"}],
    )


@pytest.mark.deep
def test_killed_sync_resumes_when_run_again(raftfs: Raftfs, home: Path) -> None:
    (home / "many").mkdir()
    for number in range(400):
        (home / "many" / f"{number}").write_bytes(os.urandom(40_000))
    with subprocess.Popen([*raftfs_command(), "sync", "-q", "-j", "1", "many", "raftfs:/many"]) as child:
        while len(raftfs("ls", "/many").out.splitlines()) < 5:
            assert child.poll() is None
            time.sleep(0.02)
        child.send_signal(signal.SIGKILL)
    there = len(raftfs("ls", "/many").out.splitlines())
    assert there < 400
    found = json.loads(raftfs("sync", "--json", "many", "raftfs:/many").out)
    assert there <= found["unchanged"] < 400, "its last request may have arrived later"
    assert len(found["added"]) == 400 - found["unchanged"]


def test_sync_between_stores_does_not_send_the_token_to_the_other_store(
    raftfs: Raftfs, photos: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with LocalCluster(nodes=1, auth=True, **NO_ELECTIONS) as other:
        assert other.token is not None
        there = f"{other.url}:/from/here"
        raftfs("sync", "photos", "raftfs:/photos")
        assert raftfs("sync", "raftfs:/photos", there).code == exit_codes.DENIED
        monkeypatch.setenv("RAFTFS_TOKEN", f"@{other.token}")
        assert raftfs("sync", "raftfs:/photos", there).code == exit_codes.DENIED
        done = raftfs("sync", "--other-token", f"@{other.token}", "raftfs:/photos", there)
        assert done.code == 0, done.err
        assert raftfs("sync", there, "back").code == 0, "the only store that takes part"
    assert (photos.parent / "back" / "two [2].jpg").read_text() == "two"


def test_sync_rejects_two_local_directories(raftfs: Raftfs, photos: Path) -> None:
    done = raftfs("sync", "photos", "/photos")
    assert done.code == exit_codes.USAGE
    assert "raftfs:/PATH" in done.err


@pytest.mark.parametrize(
    ("word", "place"),
    [
        ("a b", SyncSide(Path("a b"))),
        ("/a", SyncSide(Path("/a"))),
        ("raftfs:/a", SyncSide(path="/a")),
        ("raftfs:///a", SyncSide(path="/a")),
        ("https://h:7400:/a", SyncSide(path="/a", url="https://h:7400")),
        ("http://h/store:/a:/b", SyncSide(path="/a:/b", url="http://h/store")),
    ],
)
def test_sync_argument_is_parsed_into_a_location(word: str, place: SyncSide) -> None:
    assert parse_sync_side(word) == place


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_exclude_from_reads_pattern_files_in_several_encodings(
    raftfs: Raftfs, photos: Path, home: Path, encoding: str
) -> None:
    for name in ("größe.txt", "#1", "keep.txt"):
        (photos / name).touch()
    (home / "patterns").write_bytes("a/ \r\n\r\n# two*\r\n; two*\r\n+ keep.*\r\n*.txt\r\n- #1".encode(encoding))
    done = raftfs("sync", "-n", "--include=größe*", "--exclude-from", "patterns", "photos", "raftfs:/from-file")
    assert done.out == "would send größe.txt\nwould send keep.txt\nwould send two [2].jpg\n"


def test_invalid_sync_arguments_change_nothing(raftfs: Raftfs, photos: Path, home: Path) -> None:
    (home / "gitignore").write_text("*.log\n!keep.log\n")
    (home / "ansi").write_bytes("größe".encode("cp1252"))
    for words, reason in (
        (["--exclude-from=gitignore"], "gitignore, line 2: '!keep.log' is a .gitignore-style negation"),
        (["--exclude-from=ansi"], "save the file as UTF-8"),
        (["--exclude-from=missing"], "missing: No such file"),
        (["--both", "--max-delete=200"], "not a percentage"),
        (["--max-delete=10"], "requires --delete or --both"),
        (["--resync"], "requires --both"),
    ):
        done = raftfs("sync", *words, "photos", "raftfs:/wrong")
        assert (done.code != 0, reason in done.err) == (True, True), done.err
    for sides in (["raftfs:/wrong", ""], ["photos", "raftfs:/wrong//"]):
        assert "shell variable" in raftfs("sync", "--delete", *sides).err
    assert raftfs("ls", "/wrong").code == exit_codes.NOT_FOUND


def test_max_delete_aborts_and_resync_or_trash_preserves_the_files(raftfs: Raftfs, photos: Path) -> None:
    both = ("sync", "--both", "photos", "raftfs:/mass")
    raftfs(*both)
    raftfs("rm", "-r", "/mass/a")
    done = raftfs(*both, "--max-delete", "10%")
    assert (done.code, "1 of 2 files in photos" in done.err) == (exit_codes.USAGE, True)
    assert raftfs(*both, "--resync", "--dry-run").out == "would send a/one.jpg\n"
    trash = raftfs(*both, "--trash-days=1").err.removeprefix("replaced and deleted files are in the trash: ")
    assert Path(trash.strip(), "a", "one.jpg").read_text() == "one"


def test_two_way_sync_does_not_write_through_a_symlink(raftfs: Raftfs, photos: Path, home: Path) -> None:
    (photos / "a").rename(home / "outside")
    (photos / "a").symlink_to(home / "outside")
    raftfs("sync", "--both", "--follow-links", "photos", "raftfs:/linked")
    raftfs("put", "photos/two [2].jpg", "/linked/a/new.jpg")
    done = raftfs("sync", "--both", "--follow-links", "photos", "raftfs:/linked")
    assert (done.code, "the path contains a symbolic link: a/new.jpg" in done.err) == (exit_codes.FAILURE, True)
    assert os.listdir(home / "outside") == ["one.jpg"]
    assert raftfs("get", "-r", "/linked/a/.", "photos/a").code == 0
    assert sorted(os.listdir(home / "outside")) == ["new.jpg", "one.jpg"]


@pytest.mark.parametrize("words", ["put -r photos/. /{}", "sync photos raftfs:/{}", "sync --both photos raftfs:/{}"])
def test_links_that_leave_the_directory_are_uploaded_only_on_request(
    raftfs: Raftfs, photos: Path, home: Path, words: str
) -> None:
    top = f"links-{len(words)}"
    command = words.format(top).split()
    (home / "photos-private").mkdir()
    (home / "photos-private/secret").write_text("secret")
    (photos / "inside").symlink_to("a")
    (photos / "a/directory").symlink_to("../../photos-private")
    (photos / "file").symlink_to(home / "photos-private/secret")

    done = raftfs(*command)
    assert done.code == exit_codes.FAILURE
    listed = re.findall(r"photos/(\S+): a symbolic link leads out of the directory", done.err)
    assert sorted(listed) == ["a/directory", "file", "inside/directory"]
    assert raftfs("cat", f"/{top}/inside/one.jpg").out == "one"
    assert [raftfs("stat", f"/{top}/{name}").code for name in listed] == [exit_codes.NOT_FOUND] * 3

    assert raftfs(*command, "--follow-links").code == exit_codes.OK
    assert raftfs("cat", f"/{top}/file", f"/{top}/a/directory/secret").out == "secretsecret"
    assert raftfs("diff", f"raftfs:/{top}", "photos").code == exit_codes.OK
