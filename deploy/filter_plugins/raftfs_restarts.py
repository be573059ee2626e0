"""Filters that decide when each member may be stopped.

Must never happen: a playbook stops a member that the quorum needs because another one is down.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

Status = Mapping[str, Any]
"""The output of ``raftfs cluster status --json``, or {} if no member responds."""


def best_status(results: Iterable[Mapping[str, Any]]) -> Status:
    """Return the most reliable status among the hosts' results of the module raftfs_status."""
    statuses = [result["status"] for result in results if result.get("status")]
    return max(statuses, key=lambda status: (status["quorum"], status["format"]), default={})


def absent(excluded: Iterable[Mapping[str, Any]], status: Status, closed: Sequence[str]) -> list[str]:
    """Return the IDs of the members that --limit excludes and that are down. No playbook waits for them. ``closed``:
    the addresses at which raftfs_look found no server."""
    if status.get("quorum"):
        return [member["id"] for member in excluded if member["id"] in _unreachable(status)]
    return [member["id"] for member in excluded if f"{member['address']}:{member['client_port']}" in closed]


def can_stop(status: Status, member: str, down: Sequence[str] | None = None) -> bool:
    """Return True if the quorum survives without ``member`` and those that are ``down`` (by default, the unreachable
    ones). A complete cluster of one or two has no better moment."""
    voters = {one["id"] for one in status["members"] if one["role"] != "learner"}
    running = voters - set(_unreachable(status) if down is None else down)
    return running == voters or member not in running or 2 * (len(running) - 1) > len(voters)


def turn(status: Status, member: str, service: Mapping[str, Any], down: Sequence[str]) -> str:
    """Return when a member restarts: ``down`` (first, with all others that do not serve), ``follower``, ``leader``,
    ``postponed`` or ``never``. ``service``: the result of the module raftfs_service; ``down``: that of ``absent``."""
    if not status.get("quorum") or not service["is_running"] or member in _unreachable(status):
        return "down"
    if not service["has_to_start"]:
        return "never"
    if not can_stop(status, member, down):
        return "postponed"
    return "leader" if (status["leader"] or {}).get("id") == member else "follower"


def _unreachable(status: Status) -> list[str]:
    return [member["id"] for member in status["members"] if not member["reachable"]]


class FilterModule:
    """The filters, in the form that Ansible loads."""

    def filters(self) -> dict[str, Callable[..., Any]]:
        return {
            "raftfs_absent": absent,
            "raftfs_best_status": best_status,
            "raftfs_can_stop": can_stop,
            "raftfs_turn": turn,
        }
