"""Compatibility between the releases of two members."""

import re

import msgspec
import pytest

from raftfs.compatibility.version_numbers import FORMAT_VERSION, SERVED_FORMAT_MIN, UNDECIDED
from raftfs.server.consensus.transport.compatibility import SupportedVersions, find_incompatibility, local_versions
from raftfs.server.consensus.transport.peer_port import PeerHello, PeerWelcome


def release(newest: int, active: int) -> SupportedVersions:
    """Return the versions of a release that supports formats up to ``newest``, with the format ``active`` in use."""
    return SupportedVersions(
        protocol_min=1, protocol_max=1, format_min=max(1, newest - 1), format_max=newest, format=active
    )


def test_release_is_compatible_with_itself() -> None:
    for active in (UNDECIDED, FORMAT_VERSION):
        assert find_incompatibility("a", local_versions(active), "b", local_versions(UNDECIDED)) is None


@pytest.mark.parametrize(
    ("mine", "theirs"),
    [
        (release(95, 95), release(95, 95)),
        (release(96, 95), release(95, 95)),  # an upgrade in progress
        (release(96, 96), release(96, 95)),  # one has not applied the switch yet
        (release(96, UNDECIDED), release(95, 95)),  # a new member
        (release(97, 96), release(96, 95)),  # the other member's log lags, not its release
        (release(96, UNDECIDED), release(95, UNDECIDED)),  # a new cluster
    ],
)
def test_adjacent_releases_are_compatible(mine: SupportedVersions, theirs: SupportedVersions) -> None:
    assert find_incompatibility("a", mine, "b", theirs) is None
    assert find_incompatibility("b", theirs, "a", mine) is None


@pytest.mark.parametrize(
    ("a", "b", "reason"),
    [
        (
            release(96, 96),
            release(95, 95),
            "data format 96, but the release on b supports format 94 to 95: install a release there",
        ),
        (
            release(97, UNDECIDED),
            release(95, 95),
            "uses data format 95, but the release on a supports format 96 to 97: upgrade",
        ),
        (release(97, UNDECIDED), release(95, UNDECIDED), "format 96 to 97.* 94 to 95: upgrade b"),
        (
            SupportedVersions(2, 3, 95, 95, 95),
            SupportedVersions(1, 1, 95, 95, 95),
            "a supports peer protocol 2 to 3, but b supports 1: upgrade b",
        ),
    ],
)
def test_both_sides_report_which_member_must_be_upgraded(
    a: SupportedVersions, b: SupportedVersions, reason: str
) -> None:
    for message in (find_incompatibility("a", a, "b", b), find_incompatibility("b", b, "a", a)):
        assert message is not None
    assert re.search(reason, find_incompatibility("a", a, "b", b) or "")
    upgraded = "b" if "upgrade b" in reason or "of b" in reason else "a"
    assert upgraded in (find_incompatibility("b", b, "a", a) or "")


def test_release_without_the_oldest_served_format_is_rejected() -> None:
    old = SERVED_FORMAT_MIN - 1
    mine = local_versions(old)
    previous = msgspec.structs.replace(mine, format_max=SERVED_FORMAT_MIN)
    older = msgspec.structs.replace(mine, format_max=old)
    assert find_incompatibility("a", mine, "b", previous) is None
    assert "b runs a release that is too old" in (find_incompatibility("a", mine, "b", older) or "")


def test_handshake_of_a_newer_release_is_decoded() -> None:
    """A member accepts messages with an unknown field at any level."""
    versions = {**msgspec.to_builtins(local_versions()), "compression_max": 3}
    hello = {
        "cluster_id": "c",
        "sender": "b",
        "receiver": "a",
        "channel": "raft",
        "versions": versions,
        "colour": "red",
    }
    assert msgspec.msgpack.decode(msgspec.msgpack.encode(hello), type=PeerHello).versions == local_versions()
    welcome = {"refused": None, "versions": versions, "colour": "red"}
    assert msgspec.msgpack.decode(msgspec.msgpack.encode(welcome), type=PeerWelcome).versions == local_versions()
