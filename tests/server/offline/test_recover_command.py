"""``raftfs cluster recover``: its output, prompts and exit codes."""

import json
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import msgspec
import pytest
import tomli_w

from raftfs.server.chunks.store import chunk_path
from raftfs.server.consensus import Configuration, MemberRecord
from raftfs.server.offline.recovery import Survey
from raftfs.server.state.commands import MakeDirectory, SetPlacement
from raftfs_cli.commands.admin.recover import RECOVERY_LINES_MAX
from raftfs_cli.main import run
from tests.server.offline.interrupted_recovery import SYNCS_TO_DECIDE, check_recovered, interrupt
from tests.server.offline.stopped_nodes import (
    BIG_BYTES,
    MEMBERS,
    REFS,
    build_node,
    fully_applied_node,
    node_with_unapplied,
)


class CliResult(NamedTuple):
    code: int
    out: str
    err: str


RunRecover = Callable[..., CliResult]


@pytest.fixture
def recover(capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> RunRecover:
    """Run ``raftfs cluster recover`` in this process, with ``typed`` as its standard input."""

    def call(*words: str | Path, typed: str = "") -> CliResult:
        (tmp_path / "typed").write_text(typed)
        with (tmp_path / "typed").open() as stdin:
            monkeypatch.setattr("sys.stdin", stdin)
            capfd.readouterr()
            code = run(["cluster", "recover", *map(str, words)])
        return CliResult(code, *capfd.readouterr())

    return call


def test_dry_run_reports_entries_that_may_be_uncommitted(recover: RunRecover, tmp_path: Path) -> None:
    data_dir = node_with_unapplied(tmp_path / "n3")
    done = recover("--data-dir", data_dir, "--dry-run")
    assert (done.code, done.err) == (0, "")
    for line in (
        "node n3 of cluster c, uuid uuid-3",
        "last entry (term 4, index 13); applied up to index 11, revision 2",
        "time of the last write in the log: 1970-01-01 00:00:01.012 UTC",
        "  n3  voter  127.0.0.1:7413  http://127.0.0.1:7403  this node",
        "in doubt: 2 log entries not known to be committed",
        "  entry 12  1970-01-01 00:00:01.012 UTC  write /tail (4 bytes): created",
        "lost: nothing that this node's log and state refer to",
        "unknown: this node cannot detect writes that the other members acknowledged after its last log entry",
        "this node: (4, 13)",
    ):
        assert line in done.out
    assert json.loads(recover("--data-dir", data_dir, "--dry-run", "--json").out)["recovered"] is None


def test_dry_run_lists_lost_data_and_reports_no_uncommitted_entries(recover: RunRecover, tmp_path: Path) -> None:
    data_dir = fully_applied_node(tmp_path / "n3")
    chunk_path(data_dir / "chunks", REFS[0].digest).unlink()
    done = recover("--data-dir", data_dir, "--dry-run", "--verify")
    assert "in doubt: nothing" in done.out
    assert "lost: 1 chunk, 100000 bytes (checksums verified)" in done.out
    assert f"/big  {BIG_BYTES} bytes, revision 2: 100000 bytes missing" in done.out
    assert "/unfinished  100000 bytes: 100000 bytes missing" in done.out


def test_long_lists_are_truncated_in_text_but_complete_in_json(recover: RunRecover, tmp_path: Path) -> None:
    with closing(build_node(tmp_path / "n3")) as log:
        for number in range(RECOVERY_LINES_MAX + 5):
            log.add(MakeDirectory(f"/d{number:02}"), applied=False)
    text = recover("--data-dir", tmp_path / "n3", "--dry-run").out
    assert text.count("create directory") == RECOVERY_LINES_MAX
    assert "and 5 more (use --json to list all)" in text
    found = json.loads(recover("--data-dir", tmp_path / "n3", "--dry-run", "--json").out)
    assert [change["paths"] for change in found["open_changes"]] == [
        [f"/d{number:02}"] for number in range(RECOVERY_LINES_MAX + 5)
    ]


def test_operator_must_confirm_by_typing_the_cluster_id(recover: RunRecover, tmp_path: Path) -> None:
    data_dir = node_with_unapplied(tmp_path / "n3")
    for typed in ("", "\n", "yes\n", "n3\n"):
        done = recover("--data-dir", data_dir, typed=typed)
        assert done.code == 2
        assert "The other members (n1, n2) must never be started again" in done.err
        assert "nothing was changed" in done.err
    done = recover("--data-dir", data_dir, typed="c\n")
    assert done.code == 0
    assert "never restart these members with their old data: n1, n2" in done.out
    check_recovered(data_dir)
    assert "previously recovered at" in recover("--data-dir", data_dir, "--dry-run").out
    assert recover("--data-dir", data_dir, "--yes").code == 4


def test_addresses_are_taken_from_the_configuration_file(recover: RunRecover, tmp_path: Path) -> None:
    data_dir = node_with_unapplied(tmp_path / "n3")
    member = {"id": "n3", "peer": "127.0.0.1:9413", "url": "http://127.0.0.1:9403"}
    values = {"id": "n3", "cluster_id": "c", "data_dir": str(data_dir), "members": [member]}
    (tmp_path / "n3.toml").write_text(tomli_w.dumps(values))
    done = recover("--config", tmp_path / "n3.toml", "--yes", "--json")
    assert done.code == 0
    recovered = json.loads(done.out)["recovered"]
    assert (recovered["peer"], recovered["url"]) == ("127.0.0.1:9413", "http://127.0.0.1:9403")
    (tmp_path / "other.toml").write_text(tomli_w.dumps(values | {"cluster_id": "other"}))
    assert "belongs to member 'n3' of cluster 'c'" in recover("--config", tmp_path / "other.toml", "--yes").err


def test_recovery_is_rejected_if_another_survivor_has_more_data(recover: RunRecover, tmp_path: Path) -> None:
    five = Configuration(tuple(MemberRecord(f"n{n}", f"h:{n}", f"http://h:{n}", f"uuid-{n}") for n in range(1, 6)))
    with closing(build_node(tmp_path / "n3", members=five)):
        pass
    text = recover("--data-dir", tmp_path / "n3", "--dry-run", "--json").out
    ours = msgspec.json.decode(text, type=Survey)
    better = msgspec.structs.replace(ours, id="n1", uuid="uuid-1", last_index=ours.last_index + 1)
    (tmp_path / "n1.json").write_bytes(msgspec.json.encode(better))
    words = ("--data-dir", tmp_path / "n3", "--compare", tmp_path / "n1.json")
    done = recover(*words, "--dry-run")
    assert done.code == 0
    assert "n3 (4, 11), applied 11, missing 0 bytes, n1 (4, 12), applied 11, missing 0 bytes. Recover n1" in done.out
    assert json.loads(recover(*words, "--dry-run", "--json").out)["choose"] == "n1"
    done = recover(*words, "--yes")
    assert (done.code, "n1 has more data than n3: recover n1 instead" in done.err) == (4, True)
    assert recover("--data-dir", tmp_path / "n3", "--dry-run", "--json").out == text
    (tmp_path / "n1.json").write_text("{}")
    assert recover(*words, "--yes").code == 2


@pytest.mark.parametrize("role", ["learner", "removed"])
def test_dry_run_warns_if_the_survivor_was_not_a_voter(recover: RunRecover, tmp_path: Path, role: str) -> None:
    learner = msgspec.structs.replace(MEMBERS.members[2], voter=False)
    with closing(
        build_node(
            tmp_path / "n3", members=MEMBERS.without_member("n3") if role == "removed" else MEMBERS.with_member(learner)
        )
    ):
        pass
    assert "CAUTION: n3" in recover("--data-dir", tmp_path / "n3", "--dry-run").out


def test_interrupted_recovery_can_only_be_completed(recover: RunRecover, tmp_path: Path) -> None:
    data_dir = node_with_unapplied(tmp_path / "n3")
    interrupt(data_dir, SYNCS_TO_DECIDE)
    done = recover("--data-dir", data_dir, "--dry-run")
    assert (done.code, "was started at" in done.err) == (4, True)
    done = recover("--data-dir", data_dir)
    assert (done.code, "finishing the recovery" in done.err) == (0, True)
    assert "n3 is a single-node cluster as of log entry 14" in done.out
    check_recovered(data_dir)


def test_missing_or_conflicting_node_arguments_are_rejected(recover: RunRecover, tmp_path: Path) -> None:
    assert recover("--dry-run").code == 2
    assert recover("--dry-run", "--config", tmp_path / "c", "--data-dir", tmp_path).code == 2
    assert recover("--dry-run", "--config", tmp_path / "c").code == 2
    assert recover("--dry-run", "--data-dir", tmp_path / "absent").code == 3


def test_another_survivor_keeps_its_chunks_when_it_joins(recover: RunRecover, tmp_path: Path) -> None:
    data_dir = node_with_unapplied(tmp_path / "n3")
    before = files(data_dir / "chunks")
    done = recover("--data-dir", data_dir, "--join", typed="yes\n")
    assert (done.code, "nothing was changed" in done.err) == (2, True)
    done = recover("--data-dir", data_dir, "--join", typed="c\n")
    assert (done.code, "n3 is ready to join" in done.out) == (0, True)
    assert files(data_dir / "chunks") == before
    (aside,) = data_dir.glob("former-*")
    assert {"node.json", "state.db", "journal"} <= {path.name for path in aside.iterdir()}
    assert {path.name for path in data_dir.iterdir()} == {"chunks", "lock", aside.name}
    again = recover("--data-dir", data_dir, "--join", "--yes")
    assert (again.code, "can join as it is" in again.err) == (3, True)


def test_join_is_rejected_for_a_single_member_cluster(recover: RunRecover, tmp_path: Path) -> None:
    data_dir = node_with_unapplied(tmp_path / "n3")
    assert recover("--data-dir", data_dir, "--yes").code == 0
    before = files(data_dir)
    done = recover("--data-dir", data_dir, "--join", "--yes")
    assert (done.code, "n3 is the only member of its cluster" in done.err) == (4, True)
    assert files(data_dir) == before


def test_chunks_held_by_another_survivor_do_not_count_as_lost(recover: RunRecover, tmp_path: Path) -> None:
    """With a placement table, each survivor has only some of the chunks."""
    five = Configuration(tuple(MemberRecord(f"n{n}", f"h:{n}", f"http://h:{n}", f"uuid-{n}") for n in range(1, 6)))
    for number, missing in ((3, [0, 1]), (4, [1, 2])):
        with closing(build_node(tmp_path / f"n{number}", number, members=five)) as log:
            log.add(SetPlacement(0, 2, [["n3", "n4"]] * 256))
        for at in missing:
            chunk_path(tmp_path / f"n{number}" / "chunks", REFS[at].digest).unlink()
    (tmp_path / "n4.json").write_text(recover("--data-dir", tmp_path / "n4", "--dry-run", "--json").out)
    words = ("--data-dir", tmp_path / "n3", "--dry-run", "--json")
    assert json.loads(recover(*words).out)["missing_chunks"] == 2
    both = json.loads(recover(*words, "--compare", tmp_path / "n4.json").out)
    assert (both["missing_chunks"], both["lost_files"][0]["missing_chunks"]) == (1, 1)


def files(directory: Path) -> dict[str, bytes]:
    return {str(path.relative_to(directory)): path.read_bytes() for path in directory.rglob("*") if path.is_file()}
