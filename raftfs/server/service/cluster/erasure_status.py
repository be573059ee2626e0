"""This node's view of each member's progress in erasing forgotten versions."""

from collections.abc import Mapping
from typing import Any, Final

import msgspec

from raftfs.compatibility.version_numbers import SERVED_FORMAT_MIN
from raftfs.server.state import AppliedLogPosition
from raftfs.server.state.erasure.batches import ErasureLogIndexes

WAITING_FOR_DELETION: Final = "waiting for the leader to delete the versions after the reads in progress have finished"


class ErasureReport(msgspec.Struct, frozen=True, array_like=True):
    """A member's erasure progress. It has erased all versions forgotten up to the log index ``erased_index``, and is
    finished at ``due_index``. ``activity``: its current step or wait. ``is_blocked``: an operator must intervene.
    ``needs_entry``: the member cannot truncate its log until another entry is appended."""

    erased_index: int
    due_index: int
    activity: str
    is_blocked: bool
    needs_entry: bool


class ErasureStatus:
    """This member's erasure progress, which the ``erasure`` package updates, and the latest reports of all members."""

    def __init__(self) -> None:
        self.erased_index = 0
        self.activity = WAITING_FOR_DELETION
        self.batch_problem: str | None = None  # why this leader cannot finish a batch
        self.wipe_problem: str | None = None  # why this member cannot finish wiping
        self.needs_entry = False
        self.versions_in_snapshots = 0  # forgotten versions that snapshots still contain
        self._reports: dict[str, ErasureReport | None] = {}

    def local_report(self, applied: AppliedLogPosition, indexes: ErasureLogIndexes) -> ErasureReport | None:
        """Return this member's report, or None until it serves requests and wipes. The caller must read the erasure
        ``indexes`` from the state after it has read the applied log index ``applied``."""
        if applied.format < SERVED_FORMAT_MIN:
            return None
        erased_index = self.erased_index if any(indexes) else applied.index
        problem = self.wipe_problem or self.batch_problem
        activity = problem or self.activity
        return ErasureReport(erased_index, max(indexes), activity, problem is not None, self.needs_entry)

    def update_reports(self, reports: Mapping[str, ErasureReport | None]) -> None:
        """Store the members' reports. An unreachable member keeps its last report, because erasure is permanent."""
        self._reports = {name: report or self._reports.get(name) for name, report in reports.items()}

    def have_all_members_erased_up_to(self, index: int) -> bool:
        return bool(self._reports) and all(one and one.erased_index >= index for one in self._reports.values())

    def member_status_fields(self, member: str, *, is_reachable: bool) -> dict[str, Any]:
        """Return the erasure fields of ``models.Member``, based on the latest reports."""
        report = self._reports.get(member)
        due_index = max((one.due_index for one in self._reports.values() if one is not None), default=0)
        erasing, is_blocked = None, False
        if (0 if report is None else report.erased_index) < due_index:
            if report is None or not is_reachable:
                erasing = "unknown, because the member does not respond; erasure continues when it is back"
            else:
                erasing, is_blocked = report.activity, report.is_blocked
        return {"erased_index": report and report.erased_index, "erasing": erasing, "erasure_blocked": is_blocked}
