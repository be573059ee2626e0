"""Checks whether two members' releases are compatible, from the versions exchanged in the handshake. Sans-IO."""

import msgspec

from raftfs.compatibility.version_numbers import (
    FORMAT_VERSION,
    FORMAT_VERSION_MIN,
    PROTOCOL_VERSION,
    PROTOCOL_VERSION_MIN,
    SERVED_FORMAT_MIN,
    UNDECIDED,
)


class SupportedVersions(msgspec.Struct, frozen=True):
    """The ranges of protocol versions and data formats that a member's release supports, and the ``format`` that is
    active in its database (``UNDECIDED`` if it has none yet)."""

    protocol_min: int
    protocol_max: int
    format_min: int
    format_max: int
    format: int


def local_versions(format: int = UNDECIDED) -> SupportedVersions:
    return SupportedVersions(PROTOCOL_VERSION_MIN, PROTOCOL_VERSION, FORMAT_VERSION_MIN, FORMAT_VERSION, format)


def find_incompatibility(me: str, mine: SupportedVersions, other: str, theirs: SupportedVersions) -> str | None:
    """Return why two members are incompatible and which one must be upgraded, or None. The cluster's format is the
    newer of the two databases' formats: a database can lag behind the cluster, but is never ahead of it."""
    if mine.protocol_min > theirs.protocol_max or theirs.protocol_min > mine.protocol_max:
        return (
            f"{me} supports peer protocol "
            f"{_format_version_range(mine.protocol_min, mine.protocol_max)}, but {other} supports "
            f"{_format_version_range(theirs.protocol_min, theirs.protocol_max)}: upgrade "
            f"{_member_to_upgrade(me, mine, other, theirs)}"
        )
    if theirs.format_max < SERVED_FORMAT_MIN:  # so that the switch to that format need not wait for absent members
        return f"{other} runs a release that is too old for a rolling upgrade: stop it, and install the release of {me}"
    active = max(mine.format, theirs.format)
    for name, versions in ((me, mine), (other, theirs)):
        understood = _format_version_range(versions.format_min, versions.format_max)
        if active > versions.format_max:
            return (
                f"the cluster has switched to data format {active}, but the release on {name} supports format "
                f"{understood}: install a release there that supports format {active}"
            )
        if active != UNDECIDED and active < versions.format_min:
            return (
                f"the cluster uses data format {active}, but the release on {name} supports format {understood}: "
                f"upgrade the cluster to format {versions.format_min} first"
            )
    if mine.format_min > theirs.format_max or theirs.format_min > mine.format_max:
        return (
            f"{me} supports data format {_format_version_range(mine.format_min, mine.format_max)}, "
            f"but {other} supports "
            f"{_format_version_range(theirs.format_min, theirs.format_max)}: upgrade "
            f"{_member_to_upgrade(me, mine, other, theirs)}"
        )
    return None


def _format_version_range(low: int, high: int) -> str:
    return str(low) if low == high else f"{low} to {high}"


def _member_to_upgrade(me: str, mine: SupportedVersions, other: str, theirs: SupportedVersions) -> str:
    return me if (mine.protocol_max, mine.format_max) < (theirs.protocol_max, theirs.format_max) else other
