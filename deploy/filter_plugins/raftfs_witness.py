"""Filters that compare ``raftfs_witness`` in an inventory with the witness of the cluster.

A host sets the variable to true, to false, or not at all. The playbooks change only what a host explicitly asks for, so
they leave a witness alone that was set with ``raftfs cluster place``.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

SLOTS = 256
DATA_NODES_MIN = 2
COPIES_DEFAULT = 3
USABLE_SHARE = 0.9  # of a disk; the rest is for its reserve and for new data
GROUP_NAMES = ("raftfs_witness", "raftfs_witnesses")

Members = Sequence[Mapping[str, Any]]
"""The result of the filter ``raftfs_members``."""


def choices(members: Members, hostvars: Mapping[str, Any]) -> dict[str, bool]:
    """Return the value of ``raftfs_witness`` by member ID, for the members that set it."""
    values = {member["id"]: hostvars[member["host"]].get("raftfs_witness") for member in members}
    return {name: _is_true(value) for name, value in values.items() if value is not None}


def inventory_problems(members: Members, hostvars: Mapping[str, Any], groups: Mapping[str, Sequence[str]]) -> list[str]:
    """Return the mistakes in the use of ``raftfs_witness``, in words."""
    problems = [
        f"{host} has raftfs_witness: true, but is not in raftfs_nodes. A witness is a member of the cluster."
        for host in groups["all"]
        if host not in groups["raftfs_nodes"] and _is_true(hostvars[host].get("raftfs_witness"))
    ]
    problems += [
        f"The group {group} has no effect. To make {host} the witness, set raftfs_witness: true for that host."
        for group in GROUP_NAMES
        for host in groups.get(group, [])
        if hostvars[host].get("raftfs_witness") is None
    ]
    witnesses = [name for name, is_witness in choices(members, hostvars).items() if is_witness]
    if len(witnesses) > 1:
        problems.append(
            f"raftfs_witness is true for {', '.join(witnesses)}, but a cluster has at most one witness. "
            "Set the variable for that host, not for a group."
        )
    elif witnesses and len(members) <= DATA_NODES_MIN:
        problems.append(
            f"The witness {witnesses[0]} needs at least {DATA_NODES_MIN} data nodes, but the cluster would have "
            f"{len(members) - 1}. Add a data node, or remove raftfs_witness."
        )
    return problems


def disk_problems(members: Members, hostvars: Mapping[str, Any], report: Mapping[str, Any]) -> list[str]:
    """Return the reasons why the members' disks do not suit a change of the witness. ``report``: the output of ``raftfs
    cluster capacity --json``, or {} for a new cluster. Hosts that ``--limit`` excludes are not checked."""
    present = _witness_id(report)
    if (wanted := _wanted_witness(choices(members, hostvars), present)) == present:
        return []
    seen = {member["id"]: hostvars[member["host"]].get("raftfs_seen") for member in members}
    sizes = {name: facts["disk_bytes"] for name, facts in seen.items() if facts}
    problems = []
    if wanted in sizes and 2 * sizes[smallest := min(sizes, key=sizes.__getitem__)] < sizes[wanted]:
        problems.append(
            f"The witness {wanted} has a disk of {_format_size(sizes[wanted])}, but the data node {smallest} has only "
            f"{_format_size(sizes[smallest])}. Set raftfs_witness for the host with the small disk, or check "
            f"raftfs_data_dir. If this is intended, run `raftfs cluster place --copies 2 --witness {wanted}` yourself."
        )
    # Among more than three members, the former witness is assigned only a share that suits its disk.
    used = report.get("used_bytes", 0)
    if present in sizes and len(members) <= COPIES_DEFAULT and USABLE_SHARE * sizes[present] < used:
        problems.append(
            f"{present} would become a data node, but its disk of {_format_size(sizes[present])} is too small for the "
            f"cluster's {_format_size(used)}. Enlarge the disk first, or keep {present} as the witness."
        )
    return problems


def place_options(chosen: Mapping[str, bool], report: Mapping[str, Any]) -> list[str]:
    """Return the options of ``raftfs cluster place`` that apply these choices, or [] if nothing has to change.
    ``report``: the output of ``raftfs cluster capacity --json``."""
    members, present = {member["id"]: member for member in report["members"]}, _witness_id(report)
    wanted = _wanted_witness({name: value for name, value in chosen.items() if name in members}, present)
    if wanted is None:
        if present is None:
            return []
        return ["--no-witness", *(["--copies=all"] if len(members) <= COPIES_DEFAULT else [])]
    # After a recovery, the placement can still assign slots to the members that were lost.
    is_complete = sum(member["slots"] for member in members.values()) == SLOTS * report["copies"]
    if not chosen.get(wanted) or (wanted == present and is_complete and not members[wanted]["leaving"]):
        return []
    data_nodes = sum(name != wanted and not member["leaving"] for name, member in members.items())
    copies = max(DATA_NODES_MIN, min(report["copies"] or COPIES_DEFAULT, data_nodes))
    return [f"--copies={copies}", f"--witness={wanted}", f"--with={wanted}"]


def _is_true(value: object) -> bool:
    """Interpret a value as Ansible's filter ``bool`` does."""
    return str(value).lower() in ("true", "yes", "on", "1")


def _witness_id(report: Mapping[str, Any]) -> str | None:
    return (report.get("witness") or {}).get("id")


def _wanted_witness(chosen: Mapping[str, bool], present: str | None) -> str | None:
    unchanged = present if present not in chosen else None
    return next((name for name, is_witness in chosen.items() if is_witness), unchanged)


def _format_size(size_bytes: int) -> str:
    return f"{size_bytes / 1e9:,.1f} GB"


class FilterModule:
    """The filters, in the form that Ansible loads."""

    def filters(self) -> dict[str, Callable[..., Any]]:
        return {
            "raftfs_witness_choices": choices,
            "raftfs_witness_disk_problems": disk_problems,
            "raftfs_witness_inventory_problems": inventory_problems,
            "raftfs_witness_place_options": place_options,
        }
