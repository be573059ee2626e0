"""Runs the activities, and collects everything that should not have happened."""

import re
import traceback
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from enum import StrEnum
from pathlib import Path
from typing import NamedTuple

from tests.system.ordinary_day import activities
from tests.system.ordinary_day.installation import Site

_INFO_LINE = re.compile(r"\S+ \S+ INFO ")


class Kind(StrEnum):
    ELECTION = "election"
    LEASE = "lost lease"
    CLIENT = "client error"
    PRUNING = "early pruning"
    ALERT = "alert"
    LOG = "warning in a log"
    DOCTOR = "finding of the doctor"
    MONITORING = "gap in the monitoring"


class Incident(NamedTuple):
    kind: Kind
    text: str


_ACTIVITIES = {  # and what the failure of each means
    activities.keep_history: Kind.PRUNING,
    activities.use_s3: Kind.CLIENT,
    activities.use_mount: Kind.CLIENT,
    activities.use_library: Kind.CLIENT,
    activities.read_slowly: Kind.CLIENT,
    activities.back_up: Kind.CLIENT,
    activities.renew_certificates: Kind.CLIENT,
    activities.hold_leases: Kind.LEASE,
    activities.run_doctor: Kind.DOCTOR,
}


def run_day(site: Site, duration_s: float) -> list[Incident]:
    morning = site.fs.admin.cluster.status()
    log_offsets = {path: path.stat().st_size for path in site.log_files()}  # starting servers wait for each other
    incidents = list(_run_activities(site, duration_s))
    evening = site.fs.admin.cluster.status()
    used = 1 - evening.node.free_bytes / evening.node.total_bytes
    print(f"{evening.revision - morning.revision} revisions were written, and the disks are {used:.0%} full")
    if evening.term != morning.term:
        incidents.append(Incident(Kind.ELECTION, f"the term rose from {morning.term} to {evening.term}"))
    incidents += [Incident(Kind.ALERT, str(labels)) for labels in site.prometheus.alerts_ever_fired()]
    incidents += [Incident(Kind.MONITORING, text) for text in site.prometheus.blind_spots()]
    incidents += _find_warnings(log_offsets)
    return incidents


def _run_activities(site: Site, duration_s: float) -> Iterator[Incident]:
    schedule = activities.Schedule(duration_s)
    with ThreadPoolExecutor(len(_ACTIVITIES)) as pool:
        try:
            running = {pool.submit(activity, site, schedule): kind for activity, kind in _ACTIVITIES.items()}
            schedule.wait_for(1)
        finally:
            schedule.is_over.set()
    for activity, kind in running.items():
        if (error := activity.exception()) is not None:
            yield Incident(kind, "".join(traceback.format_exception(error)))


def _find_warnings(offsets: Mapping[Path, int]) -> Iterator[Incident]:
    """Every unrecognized line counts, so that a new log format cannot silence this check."""
    for path, offset in offsets.items():
        for line in path.read_bytes()[offset:].decode(errors="replace").splitlines():
            if not _INFO_LINE.match(line):
                yield Incident(Kind.LOG, f"{path}: {line}")
