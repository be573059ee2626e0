"""Filters that compare a release with the data format of a cluster. A switch of the format cannot be undone."""

from __future__ import annotations

import re
import zipfile
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any


def newest_format(wheel: str, base: str) -> int:
    """Return the newest data format that a wheel supports. ``base`` completes a relative path."""
    found = _read_constant(wheel, base, "FORMAT_VERSION")
    if found is None:
        raise ValueError(f"{wheel} names no data format. Set raftfs_wheel to a wheel of raftfs.")
    return found


def oldest_served_format(wheel: str, base: str) -> int:
    """Return the oldest data format in which the nodes of a wheel serve requests. Up to 0.7.0, that is the first."""
    return _read_constant(wheel, base, "SERVED_FORMAT_MIN") or 1


def _read_constant(wheel: str, base: str, constant: str) -> int | None:
    """Read the source, because the controller may lack the libraries to run it. The module differs by release."""
    assignment = re.compile(rf"^{constant}\b[^=\n]*= (\d+)".encode(), re.MULTILINE)
    with zipfile.ZipFile(Path(base, Path(wheel).expanduser())) as archive:
        for name in archive.namelist():
            if name.endswith(".py") and (found := assignment.search(archive.read(name))):
                return int(found[1])
    return None


def downtime_advice(status: Mapping[str, Any], served: int) -> str:
    """Name the ways to upgrade a cluster whose format is older than ``served``, the oldest that the wheel serves."""
    problem = (
        f"No changes were made. The cluster has data format {status['format']}, but this release serves requests only "
        f"from format {served} on, so a rolling upgrade would take the cluster down."
    )
    supported = [member["formats"]["max"] for member in status["members"] if member["formats"]]
    if min(supported, default=0) >= served:
        without_downtime = (
            "The members have postponed the switch: remove auto_switch from raftfs_node_settings, run site.yml with "
            f"the present raftfs_wheel, and wait until `raftfs cluster status` shows format {served}. Then upgrade."
        )
    else:
        without_downtime = "To avoid downtime, upgrade one release at a time, and let each switch the format."
    with_downtime = (
        "Alternatively, stop all members at once: run backup.yml with the present raftfs_wheel, remove any auto_switch "
        "from raftfs_node_settings, and run rolling_upgrade.yml with -e raftfs_allow_downtime=true. That cannot be "
        "undone. See docs/operations/upgrade.md#upgrade-with-downtime"
    )
    return f"{problem} {without_downtime} {with_downtime}"


def format_notice(present: int, newest: int, is_automatic: bool) -> str:
    """Say whether a downgrade stays possible. ``present``: the cluster's format, or 0 if no member reports it."""
    if present == newest:
        return f"The cluster keeps data format {present}. You can downgrade to any release that supports it."
    if not is_automatic:
        return (
            "The cluster keeps its data format, because auto_switch is false, so you can still downgrade. To switch to "
            f"format {newest} for good, remove auto_switch from raftfs_node_settings later, and run site.yml."
        )
    origin = f"data format {present}" if present else "any older data format"
    return (
        "The upgrade becomes IRREVERSIBLE as soon as all members run this release, which can be before the frontends "
        f"and gateways do. The cluster then switches from {origin} to {newest}, and a downgrade is impossible. "
        "To postpone that, set auto_switch: false in raftfs_node_settings before the members restart."
    )


class FilterModule:
    """The filters, in the form that Ansible loads."""

    def filters(self) -> dict[str, Callable[..., Any]]:
        return {
            "raftfs_downtime_advice": downtime_advice,
            "raftfs_format_notice": format_notice,
            "raftfs_newest_format": newest_format,
            "raftfs_oldest_served_format": oldest_served_format,
        }
