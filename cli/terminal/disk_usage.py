"""The table of what uses each member's disk."""

from collections.abc import Sequence
from datetime import timedelta
from typing import Final

from raftfs_cli.terminal import output
lazy from raftfs.models.monitoring import MemberUsage

_SHOWN_IF_EMPTY: Final = ("files", "history", "snapshots", "uploads")
_OLD_S: Final = 10  # the age from which a measurement is pointed out as an earlier one


def usage_lines(members: Sequence[MemberUsage]) -> list[str]:
    """Return a column for each member, followed by the advice for the nearly full member with the least free space."""
    known = [member for member in members if member.unknown is None]
    lines = _table(known) if known else []
    lines += [member.describe() for member in members if member.unknown is not None]
    if any(member.is_estimate for member in known):
        lines.append("these sizes are estimated from a sample")
    if (age_s := max((member.age_s for member in known), default=0)) >= _OLD_S:
        lines.append(f"the oldest measurement began {timedelta(seconds=age_s)} ago")
    if nearly_full := [member for member in known if member.advice]:
        fullest = min(nearly_full, key=lambda member: member.free_bytes or 0)
        lines += ["", f"to free space on {fullest.id}:", *(f"- {advice}" for advice in fullest.advice)]
    return lines


def _table(members: Sequence[MemberUsage]) -> list[str]:
    labels = {
        use.kind: use.label for member in members for use in member.uses if use.bytes or use.kind in _SHOWN_IF_EMPTY
    }
    sizes = [{use.kind: use.bytes for use in member.uses} for member in members]
    rows = [("USE", *(member.id for member in members))]
    for kind, label in labels.items():
        rows.append((label, *(output.human_bytes(of_member.get(kind, 0)) for of_member in sizes)))
        if kind == "history":
            rows += _history_rows(members)
    rows.append(("free, including the reserve", *(output.human_bytes(member.free_bytes or 0) for member in members)))
    separate = [member.metadata_free_bytes for member in members]
    if any(size is not None for size in separate):
        rows.append(
            ("free on the metadata disk", *("-" if size is None else output.human_bytes(size) for size in separate))
        )
    return output.align_columns(rows, right=range(1, len(members) + 1))


def _history_rows(members: Sequence[MemberUsage]) -> list[tuple[str, ...]]:
    """A member reports only its largest histories, so the size of another one is unknown."""
    histories = {one.bucket: one for member in members for one in member.histories}
    sizes = [{one.bucket: output.human_bytes(one.bytes) for one in member.histories} for member in members]
    rows = []
    for bucket, history in histories.items():
        label = f"  in {bucket} (expendable)" if history.is_expendable else f"  in {bucket}"
        rows.append((label, *(of_member.get(bucket, "-") for of_member in sizes)))
    return rows
