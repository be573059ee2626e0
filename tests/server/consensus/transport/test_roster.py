"""The roster decides which data directory is admitted under which name, and when an empty node may vote."""

import pytest

from raftfs.server.consensus import Configuration, MemberRecord, Roster, decode_configuration
from raftfs.server.consensus.log.membership import check_configuration_transition, encode_configuration


def records(**uuids: str) -> Configuration:
    return Configuration(tuple(MemberRecord(n, f"{n}:1", f"http://{n}", uuid) for n, uuid in uuids.items()))


def roster(configuration: Configuration, index: int = 5, *, fresh: bool = False) -> Roster:
    return Roster(me="a", uuid="ua", configuration=configuration, index=index, is_fresh=lambda: fresh)


def learner(name: str, uuid: str = "", former: str = "") -> MemberRecord:
    return MemberRecord(name, f"{name}:1", f"http://{name}", uuid, voter=False, former_uuid=former)


def test_only_members_are_admitted() -> None:
    found = roster(records(a="ua", b="ub"))
    assert found.admit("b", "ub", False) is None
    assert "raftfs cluster add x" in str(found.admit("x", "ux", True))


def test_name_is_bound_to_one_data_directory() -> None:
    found = roster(records(a="ua", b="ub"))
    assert "raftfs cluster replace b" in str(found.admit("b", "another", True))
    assert "raftfs cluster replace b" in str(found.admit("b", "", False))


def test_new_cluster_binds_the_first_directory_that_connects() -> None:
    found = roster(records(a="", b="", c=""), index=0)
    assert found.admit("b", "ub", True) is None
    assert found.admit("b", "another", True) is not None
    assert found.configuration_with_uuids() == records(a="ua", b="ub", c="")


def test_new_member_must_be_empty() -> None:
    found = roster(records(a="ua").with_member(learner("b")))
    assert "empty data directory" in str(found.admit("b", "ub", False))
    assert found.admit("b", "ub", True) is None
    assert found.admit("b", "ub", False) is None, "the same one, after it has got its first entries"


def test_replaced_member_needs_a_new_data_directory() -> None:
    found = roster(records(a="ua", b="ub"))
    assert found.admit("b", "ub", False) is None
    found.set_configuration(6, records(a="ua").with_member(learner("b")))
    found.record_commit_index(6)
    assert found.admit("b", "ub", False) is not None, "the old one"
    assert found.admit("b", "new", True) is None
    assert found.configuration_with_uuids().get("b") == learner("b", "new")


def test_removed_member_is_admitted_until_the_removal_is_committed() -> None:
    """If the removal is never committed, that member's log may be the one that replaces ours."""
    found = roster(records(a="ua", b="ub", c="uc"))
    found.set_configuration(6, records(a="ua", c="uc"))
    found.record_commit_index(5)
    assert found.admit("b", "ub", False) is None
    found.set_configuration(5, records(a="ua", b="ub", c="uc"))
    found.record_commit_index(9)
    assert found.admit("b", "ub", False) is None, "the removal was never committed, and is no part of the log any more"
    found.set_configuration(10, records(a="ua", c="uc"))
    found.record_commit_index(10)
    assert "raftfs cluster add b" in str(found.admit("b", "ub", False))


def test_replaced_member_is_admitted_until_the_replacement_is_committed() -> None:
    found = roster(records(a="ua", b="ub", c="uc"))
    found.set_configuration(6, records(a="ua", c="uc").with_member(learner("b")))
    assert found.admit("b", "new", True) is not None
    assert found.admit("b", "ub", False) is None
    assert found.configuration_with_uuids().get("b") == learner("b"), "and its old directory is not bound again"
    found.record_commit_index(6)
    assert found.admit("b", "ub", False) is not None
    assert found.admit("b", "new", True) is None
    assert found.configuration_with_uuids().get("b") == learner("b", "new")


def never_connected(name: str) -> bool:
    return False


def roster_with_candidates(*uuids: str, fresh: bool = True) -> Roster:
    """Return a roster whose learner ``b`` is bound to ``ub``, after other directories have tried to use its name."""
    found = roster(records(a="ua").with_member(learner("b", "ub")))
    for uuid in uuids:
        assert found.admit("b", uuid, fresh) is not None
    return found


def test_disconnected_learners_name_passes_to_an_empty_directory() -> None:
    found = roster_with_candidates("new", "newer")
    assert found.configuration_with_uuids().get("b") == learner("b", "ub"), "the bound one is connected"
    assert found.configuration_with_uuids(never_connected).get("b") == learner("b", "newer", former="ub")
    found.set_configuration(6, found.configuration_with_uuids(never_connected))
    assert found.admit("b", "newer", True) is None
    assert found.admit("b", "of another time", False) is not None
    assert found.configuration_with_uuids(never_connected) == found.configuration


def test_learner_started_without_its_disk_regains_its_name_with_the_disk() -> None:
    found = roster_with_candidates("empty")
    found.set_configuration(6, found.configuration_with_uuids(never_connected))
    found.set_configuration(7, found.configuration.with_member(learner("c")))  # later entries keep the former UUID
    assert found.admit("b", "ub", False) is not None
    assert found.configuration_with_uuids().get("b").uuid == "empty", "the empty one is connected"
    found.set_configuration(8, found.configuration_with_uuids(never_connected))
    assert found.configuration.get("b").uuid == "ub"
    assert found.admit("b", "ub", False) is None
    assert found.admit("b", "of another time", False) is not None
    assert found.configuration_with_uuids(never_connected) == found.configuration


def test_name_passes_neither_to_a_directory_with_data_nor_from_a_voter() -> None:
    assert roster_with_candidates("old", fresh=False).configuration_with_uuids(never_connected).get("b") == learner(
        "b", "ub"
    )
    voting = roster(records(a="ua", b="ub"))
    assert voting.admit("b", "new", True) is not None
    assert voting.configuration_with_uuids(never_connected) == voting.configuration


def test_learner_with_needed_replicas_keeps_its_name() -> None:
    """Its machine started before the disk was mounted. The empty directory would be credited with its chunks."""
    counts = {"b"}
    known = records(a="ua").with_member(learner("b", "ub"))
    found = Roster(me="a", uuid="ua", configuration=known, index=5, has_replicas=counts.__contains__)
    assert "restore the original directory" in (found.admit("b", "empty", True) or "")
    assert found.configuration_with_uuids(never_connected).get("b") == learner("b", "ub")
    assert found.admit("b", "ub", False) is None
    assert found.admit("b", "empty", True) is not None
    counts.clear()
    assert found.configuration_with_uuids(never_connected).get("b") == learner("b", "empty", former="ub")


def test_learner_that_reconnects_keeps_its_name() -> None:
    found = roster_with_candidates("new")
    assert found.admit("b", "ub", False) is None
    assert found.configuration_with_uuids(never_connected).get("b") == learner("b", "ub")


def test_candidate_directory_must_reconnect_after_a_configuration_change() -> None:
    found = roster_with_candidates("new")
    found.set_configuration(6, records(a="ua", b="ub"))  # b becomes a voter
    found.set_configuration(7, records(a="ua").with_member(learner("b", "uc")))  # replaced by another directory
    assert found.configuration_with_uuids(never_connected).get("b") == learner("b", "uc")


def test_learned_configuration_provides_addresses_but_not_membership() -> None:
    found = roster(records(a="ua", b="ub"))
    newer = records(a="ua", b="ub", c="uc")
    found.record_peer_configuration(9, newer)
    assert set(found.other_members) == {"b", "c"}
    assert found.configuration == records(a="ua", b="ub")
    assert found.admit("c", "uc", False) is None
    found.record_peer_configuration(7, records(a="ua", x="ux"))  # older than the known configuration
    assert set(found.other_members) == {"b", "c"}
    found.set_configuration(10, records(a="ua", b="ub"))  # c was removed again, and this log knows it
    assert set(found.other_members) == {"b"}


def test_learned_configuration_is_forgotten_if_its_entry_is_replaced() -> None:
    """Another entry was committed at that index, so the member that the configuration added never joined."""
    found = roster(records(a="ua", b="ub"))
    lost = records(a="ua", b="ub", c="uc")
    found.record_peer_configuration(9, lost)
    found.record_commit_index(8)
    assert found.admit("c", "uc", False) is None
    found.record_commit_index(9)
    assert set(found.other_members) == {"b"}
    assert found.admit("c", "uc", False) is not None
    found.record_peer_configuration(9, lost)  # from a member that has not caught up yet
    assert set(found.other_members) == {"b"}
    found.record_peer_configuration(10, lost)
    assert set(found.other_members) == {"b", "c"}


def test_empty_node_votes_only_if_all_members_are_empty() -> None:
    found = roster(records(a="", b="", c=""), index=0, fresh=True)
    assert not found.may_vote
    found.admit("b", "ub", True)
    found.admit("c", "uc", False)  # it has data: the cluster already exists and may have known this node
    assert not found.may_vote
    assert found.awaited_bootstrap_members == ["c"]
    found.admit("c", "uc", True)
    found.become_founder_if_all_empty()
    assert found.may_vote


def test_binding_is_recreated_when_its_entry_is_truncated() -> None:
    """The new member has received entries by then, which must not get it rejected."""
    added = records(a="ua", c="uc").with_member(learner("b"))
    found = roster(added)
    assert found.admit("b", "ub", True) is None
    found.set_configuration(6, found.configuration_with_uuids())
    found.set_configuration(5, added)
    found.record_commit_index(5)
    assert found.admit("b", "ub", False) is None
    assert found.configuration_with_uuids().get("b") == learner("b", "ub")


def test_founder_status_is_persisted() -> None:
    saved: list[bool] = []
    bootstrap = records(a="", b="")
    found = Roster(
        me="a",
        uuid="ua",
        configuration=bootstrap,
        is_fresh=lambda: True,
        save_founder=lambda: saved.append(found.may_vote),
    )
    found.become_founder_if_all_empty()
    assert saved == []
    found.admit("b", "ub", True)
    found.become_founder_if_all_empty()
    found.become_founder_if_all_empty()
    assert saved == [False], "once, before it votes"
    again = Roster(me="a", uuid="ua", configuration=bootstrap, is_founder=True)
    assert again.may_vote


def test_joining_node_does_not_vote_based_on_its_config_file() -> None:
    """The node has learned a term or part of the log, but no configuration yet. Its file lists another new node; the
    two are a majority of that file, but not of the cluster."""
    found = roster(records(a="", b="", c=""), index=0)
    found.admit("b", "ub", True)
    found.admit("c", "uc", False)
    found.become_founder_if_all_empty()
    assert not found.may_vote
    found.set_configuration(7, records(c="uc").with_member(learner("a", "ua")).with_member(learner("b", "ub")))
    assert found.may_vote


def test_node_with_a_configuration_may_vote() -> None:
    assert roster(records(a="ua", b="ub")).may_vote


@pytest.mark.parametrize(
    ("new", "why"),
    [
        (records(a="ua", b="ub", c="uc", d="", e=""), "at a time"),
        (records(a="ua"), "at a time"),
        (Configuration((learner("a"),)), "needs a voting member"),
        (records(a="ua", b="ub", c="another"), "data directory cannot be changed"),
        (Configuration(tuple(MemberRecord(f"n{n}", "", "") for n in range(10))), "at most"),
        (Configuration((*records(a="ua", b="ub", c="uc").members, learner("b"))), "same id"),
    ],
)
def test_invalid_configuration_changes_are_rejected(new: Configuration, why: str) -> None:
    with pytest.raises(ValueError, match=why):
        check_configuration_transition(records(a="ua", b="ub", c="uc"), new)


@pytest.mark.parametrize(
    "new",
    [
        records(a="ua", b="ub"),
        records(a="ua", b="ub", c="uc", d="ud"),
        records(a="ua", b="ub", c="uc").with_member(learner("d")),
        records(a="ua", b="ub", c="uc").with_member(learner("c")),
    ],
)
def test_valid_configuration_changes_are_accepted(new: Configuration) -> None:
    check_configuration_transition(records(a="ua", b="ub", c="uc"), new)


def test_configuration_round_trips_and_other_data_is_rejected() -> None:
    configuration = records(a="ua", b="").with_member(learner("c"))
    assert decode_configuration(encode_configuration(configuration)) == configuration
    for data in (b"", b"\x10", b"\x11", b"\x11\x91\x90", encode_configuration(Configuration((learner("a"),)))):
        with pytest.raises(ValueError, match="configuration"):
            decode_configuration(data)
