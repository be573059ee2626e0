"""``raftfs cluster capacity`` and ``place``."""

import json

import pytest

from raftfs.models import Member
from raftfs_cli.commands.admin.cluster import _catch_up_progress_text
from raftfs_cli.terminal import exit_codes
from tests.cli.conftest import Raftfs


@pytest.mark.deep
def test_place_changes_the_replication_factor_and_drains_members(raftfs: Raftfs) -> None:
    shown = raftfs("cluster", "capacity").out
    assert shown.startswith("large files are stored on every member: ")
    assert "with one more member: capacity " in shown
    planned = raftfs("cluster", "place", "--copies", "2", "--dry-run")
    assert (planned.code, "with replication factor 2: " in planned.out) == (0, True)
    assert json.loads(raftfs("cluster", "capacity", "--json").out)["copies"] == 0

    assert raftfs("cluster", "place", "--copies", "2", "--without", "n3").code == 0
    now = json.loads(raftfs("cluster", "capacity", "--json").out)
    assert (now["copies"], [member["slots"] for member in now["members"]]) == (2, [256, 256, 0])
    assert "draining" in raftfs("cluster", "capacity").out
    assert raftfs("cluster", "place", "--with", "n3", "--without", "n2").code == 0
    members = json.loads(raftfs("cluster", "capacity", "--json").out)["members"]
    assert [member["leaving"] for member in members] == [False, True, False]
    assert raftfs("cluster", "place", "--copies", "all", "--with-all").code == 0
    assert raftfs("cluster", "capacity").out.startswith("large files are stored on every member: ")


def test_witness_is_shown_until_it_is_ended(raftfs: Raftfs) -> None:
    for dry_run in (["--dry-run"], []):
        assert "witness" not in raftfs("cluster", "status").out
        done = raftfs("cluster", "place", "--copies", "2", "--witness", "n3", *dry_run)
        assert "with replication factor 2 and the witness n3: " in done.out
    for command in (("cluster", "status"), ("cluster", "capacity")):
        assert "\nthe witness n3 " in raftfs(*command).out
    assert "with replication factor 2 and no witness: " in raftfs("cluster", "place", "--no-witness", "--dry-run").out
    assert raftfs("cluster", "place", "--copies", "all", "--no-witness").code == 0
    assert json.loads(raftfs("cluster", "capacity", "--json").out)["witness"] is None


def test_invalid_place_options_are_explained(raftfs: Raftfs) -> None:
    for words, reason in (
        (("--copies", "two"), '--copies takes a number or "all"'),
        (("--copies", "4"), "factor of 4 requires 4 members"),
        (("--copies", "1"), "a replication factor of 1 would lose data"),
        (("--witness", "n3"), "Pass --copies 2"),
        (("--witness", "n2", "--witness", "n3"), "the ID of one member"),
        (("--witness", ""), "the ID of one member"),
        (("--witness", "n3", "--no-witness"), "cannot be used together"),
        (("--without", "n9"), "not a member: n9"),
        (("--without", "n1", "--with-all"), "cannot be used together"),
    ):
        done = raftfs("cluster", "place", *words)
        assert (done.code != exit_codes.OK, reason in done.err) == (True, True), done


def test_progress_text_says_when_missing_chunks_are_not_counted_yet() -> None:
    member = Member(
        id="n4", url="u", peer="p", role="learner", reachable=True, applied_index=0, lag=7, missing_chunks=None
    )
    assert _catch_up_progress_text(member) == "n4: 7 log entries behind, missing chunks not counted yet"
