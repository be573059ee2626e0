"""Runs the simulated days, prints the series, and collects the findings."""

import json
import os
import re
import signal
import traceback
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from itertools import pairwise
from pathlib import Path
from statistics import median

from tests.system.aging import planted
from tests.system.aging.administration import Administration
from tests.system.aging.clock import DAY_S, HOUR_S, SharedClock, cpu_time_s
from tests.system.aging.installation import Installation, install
from tests.system.aging.measurements import MIB, Series, Unit, measure, measure_idle_cpu
from tests.system.aging.verdict import SAMPLES_MIN, find_growth
from tests.system.aging.workload import WARM_UP_DAYS, Workload

DAYS_MIN = WARM_UP_DAYS + SAMPLES_MIN

_COUNTED_S = 2 * HOUR_S - 600
"""Lifecycle rules do not count a gap of more than two hours between two commands, so each night has a shorter one."""

_IDLE_SAMPLES = 15
_FAILURES_IN_A_ROW_MAX = 3
_HANG_S = 600
_PRINTED_COLUMNS = 8
_ERROR_LINE = re.compile(r"(?:\bERROR\b|\bCRITICAL\b|^Traceback).*", re.MULTILINE)
_RESET_DURING_HANDSHAKE = re.compile(r"ERROR .* Fatal error on SSL protocol\n(?:\D.*\n){3,12}?.*the handler is closed")
"""What uvloop logs if a client has closed a new TLS connection before an overloaded server first reads from it."""
_CANCELLED_HANDSHAKE = re.compile(
    r"ERROR .* Future exception was never retrieved\n.*ConnectionResetError.*\nTraceback.*\n"
    r".*uvloop/sslproto.*_on_handshake_complete"
)
"""uvloop logs this if a TLS connection attempt is cancelled just as the server closes it. A simulated night expires
the timeouts of both sides at once."""


class Run:
    def __init__(self, installation: Installation, days: int) -> None:
        self._installation = installation
        self._days = days
        self._clock = SharedClock()
        self._samples: list[Counter[Series]] = []
        self._idle_samples: list[Counter[Series]] = []
        self._durations_s = Counter[str]()
        self.findings: list[str] = []

    def age(self, activities: Sequence[Callable[[int], None]]) -> None:
        """Continue after failures. An activity that keeps failing is dropped, as each attempt may take minutes."""
        started_s = self._clock.real_monotonic_s()
        failures_in_a_row = dict.fromkeys([*activities, self.take_samples, self.pass_night], 0)
        for day in range(1, self._days + 1):
            for activity, failures in failures_in_a_row.items():
                if failures < _FAILURES_IN_A_ROW_MAX:
                    failures_in_a_row[activity] = 0 if self.attempt(activity, day) else failures + 1
            print(f"day {day}, {self._clock.real_monotonic_s() - started_s:.0f} s: {self._summarize()}", flush=True)
            if failures_in_a_row[self.pass_night] == _FAILURES_IN_A_ROW_MAX:
                self.findings.append(f"stopped on day {day}")
                break

    def print_costs(self) -> None:
        print("seconds:", ", ".join(f"{name} {seconds:.0f}" for name, seconds in self._durations_s.most_common()))
        pids = {"test": os.getpid(), **self._installation.pids()}
        with suppress(OSError, TypeError):  # a process has crashed, which is a finding already
            print("CPU seconds:", ", ".join(f"{name} {cpu_time_s(pid):.0f}" for name, pid in pids.items()))

    def attempt(self, activity: Callable[[int], None], day: int) -> bool:
        """Return False after a failure, which becomes a finding."""
        started_s = self._clock.real_monotonic_s()
        signal.signal(signal.SIGALRM, _report_hang)
        signal.alarm(_HANG_S)
        try:
            activity(day)
        except Exception as error:
            traceback.print_exc()
            self.findings.append(f"day {day}, {activity.__name__}: {error!r}")
            return False
        finally:
            signal.alarm(0)
            self._durations_s[activity.__name__] += self._clock.real_monotonic_s() - started_s
        return True

    def take_samples(self, day: int) -> None:
        self._samples.append(measure(self._installation))
        period_days = max(1, (self._days - WARM_UP_DAYS) // _IDLE_SAMPLES)
        if day > WARM_UP_DAYS and day % period_days == 0:
            self._idle_samples.append(measure_idle_cpu(self._installation))

    def pass_night(self, day: int) -> None:
        deployment = self._installation.deployment
        for seconds in (DAY_S - _COUNTED_S, _COUNTED_S):
            self._clock.advance(seconds, [deployment.cluster.pid(node) for node in deployment.cluster.nodes])
            self._installation.fs.write("/awake", b"")
        # The servers are closing the idle connections, and these clients do not retry.
        deployment.http.clear()
        deployment.patient.s3.close()

    def _summarize(self) -> str:
        totals = Counter[Unit]()
        for series, value in (self._samples[-1] if self._samples else {}).items():
            totals[series.unit] += value
        return (
            f"{totals[Unit.ROWS]} rows, {totals[Unit.DISK] / MIB:.1f} MiB on disk, "
            f"{totals[Unit.MEMORY] / MIB:.0f} MiB of memory, {totals[Unit.DESCRIPTORS]} open files"
        )

    def judge_series(self) -> None:
        """Print the medians of consecutive periods for each series that has varied."""
        for samples in (self._samples[WARM_UP_DAYS:], self._idle_samples):
            if len(samples) < SAMPLES_MIN:
                self.findings.append("too few samples for a verdict")
                continue
            for series in sorted(set().union(*samples), key=lambda one: (one.unit.value, one.part, one.owner)):
                values = [sample[series] for sample in samples]
                growth = find_growth(values, series.tolerance)
                if growth is not None:
                    self.findings.append(f"{series} grows: " + ", ".join(f"{level:.0f}" for level in growth))
                if min(values) != max(values):
                    print(f"{'GROWS' if growth else 'level'} {series!s:<50}{_format_periods(values)}")

    def judge_logs(self) -> None:
        for file in self._installation.log_files():
            text = _RESET_DURING_HANDSHAKE.sub("", file.read_text(errors="replace"))
            text = _CANCELLED_HANDSHAKE.sub("", text)
            lines = _ERROR_LINE.findall(text)
            if lines:
                self.findings.append(f"{len(lines)} errors in {file}, first: {lines[0]}")

    def save_series(self, file: Path) -> None:
        columns = {}
        for samples in (self._samples, self._idle_samples):
            for series in set().union(*samples):
                columns[str(series)] = [sample[series] for sample in samples]
        file.write_text(json.dumps(columns, sort_keys=True))


def _report_hang(*_: object) -> None:
    raise AssertionError(f"no result after {_HANG_S} s")


def _format_periods(values: Sequence[int]) -> str:
    starts = [len(values) * column // _PRINTED_COLUMNS for column in range(_PRINTED_COLUMNS + 1)]
    return "".join(f"{median(values[start:stop]):>11.0f}" for start, stop in pairwise(starts))


def run(folder: Path, days: int, seed: int, *, plant_leaks: bool) -> list[str]:
    """Return the findings."""
    with install(folder) as installation, ExitStack() as open_files:
        workload = Workload(installation, seed, open_files)
        administration = Administration(installation, replacement_day=days // 2)
        activities = [*workload.activities(), *administration.activities()]
        if plant_leaks:
            activities.append(planted.plant_leaks(installation))
        aging = Run(installation, days)
        try:
            aging.age(activities)
            aging.attempt(administration.check_health, days + 1)
            aging.attempt(administration.verify_backups, days)
        except KeyboardInterrupt:  # the days so far still get a verdict
            aging.findings.append("interrupted")
        aging.print_costs()
        print(f"the checker ran {workload.checker_steps} steps")
        aging.save_series(folder / "series.json")
        aging.judge_series()
        aging.judge_logs()
    return aging.findings
