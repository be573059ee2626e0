"""The benchmark verifies responses and reports results correctly. No test asserts how fast anything is."""

import argparse
import math
import multiprocessing
import os
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from xml.etree import ElementTree

import pytest
import yaml

from bench import chart, machine, results, tables, workloads
from bench.disk_saturation import Attempts
from bench.objects import ObjectFactory, Payload
from bench.results import Machine, Result, Row, Sample
from bench.run import Run, VerificationError
from bench.stores import PAGE_KEYS, StatusError, Store
from bench.survey.meter import Cost
from bench.survey.ranking import rank
from bench.throttle import throttled
from docs.references.performance import is_conclusive_loss
from tests.support.repository import ROOT

MACHINE = Machine("2026-01-01", "a CPU", 2, 8, "6.1", "3.11.2", 0.5, 0.0)
OPTIONS = argparse.Namespace(rounds=2, seconds=0.002, clients=2, objects=20, large_mib=1)


class MemoryStore(Store):
    """A store in a dictionary, with at most one ``defect``."""

    def __init__(self, defect: str = "") -> None:
        super().__init__([])
        self.defect, self.objects = defect, dict[str, bytes]()

    async def put(self, key: str, payload: Payload) -> None:
        corrupt = self.defect == "corrupts large objects" and key.startswith("large/")
        self.objects[key] = payload.data[:-1] + bytes([payload.data[-1] ^ corrupt])

    async def get(self, key: str, span: range | None = None) -> bytes:
        if span is None:
            return self.objects[key]
        return self.objects[key][span.start : span.stop - (self.defect == "truncates ranges")]

    async def size(self, key: str) -> int | None:
        return len(self.objects[key]) + (self.defect == "reports wrong sizes") if key in self.objects else None

    async def list(self, directory: str) -> list[str]:
        keys = sorted(key for key in self.objects if key.startswith(f"{directory}/"))
        return keys[self.defect == "omits a key" : PAGE_KEYS]

    async def delete(self, key: str) -> None:
        if self.defect != "ignores deletes":
            del self.objects[key]


async def compare(store: Store, directory: Path, deadline: float = math.inf) -> Result:
    run = Run(OPTIONS, directory, Result("s3", "a command", MACHINE), deadline)
    await workloads.compare(run, {"memory": store}, workloads.all_workloads(OPTIONS))
    return run.result


def row(unit: str, **values: list[float]) -> Row:
    return Row(unit, {name: [Sample(value, 20.0, 1.5) for value in found] for name, found in values.items()})


@pytest.mark.parametrize(("deadline", "rounds"), [(math.inf, 2), (0.0, 1)])
async def test_each_workload_has_a_sample_for_each_round_that_fits(
    tmp_path: Path, deadline: float, rounds: int
) -> None:
    result = await compare(MemoryStore(), tmp_path, deadline)
    assert result.rounds == rounds
    assert [len(found.samples["memory"]) for found in result.rows.values()] == [rounds] * 11


@pytest.mark.parametrize(
    "defect", ["corrupts large objects", "truncates ranges", "reports wrong sizes", "omits a key", "ignores deletes"]
)
async def test_wrong_response_fails_the_run(tmp_path: Path, defect: str) -> None:
    with pytest.raises((VerificationError, ExceptionGroup)) as raised:
        await compare(MemoryStore(defect), tmp_path)
    assert raised.type is VerificationError or raised.group_contains(VerificationError)


async def test_saturation_counts_failed_requests_but_stops_at_wrong_data() -> None:
    async def request(error: Exception | None) -> None:
        if error is not None:
            raise error

    attempts = Attempts(math.inf)
    await attempts.send(request, [None, StatusError(), TimeoutError(), ConnectionError(), None], clients=3)
    assert (attempts.completed, attempts.failed) == (2, 3)
    with pytest.raises(ExceptionGroup) as raised:
        await attempts.send(request, [VerificationError()])
    assert raised.group_contains(VerificationError)


def test_counts_and_zeros_have_no_speedup_and_one_sample_has_no_range() -> None:
    assert tables.speedup(row("", raftfs=[1.0], peer=[2.0]), ["peer"]) == ""
    assert tables.speedup(row("/s", raftfs=[1.0], peer=[0.0]), ["peer"]) == ""
    assert tables.speedup(row("/s", raftfs=[1.0], peer=[2.0]), ["peer"]) == "**0.50**"


def test_objects_have_distinct_content() -> None:
    factory = ObjectFactory(16)
    assert len({factory.payload(factory.new("directory", 16)).data for _ in range(10_000)}) == 10_000


def test_speedup_is_relative_to_the_best_peer_for_rates_and_durations() -> None:
    values = {"raftfs": [2.0, 4.0, 8.0], "low": [1.0, 1.0, 1.0], "high": [8.0, 8.0, 8.0]}
    assert row("/s", **values).speedups(["low", "high"]) == (0.5, 0.25, 1.0)
    assert row("s", **values).speedups(["low", "high"]) == (0.25, 0.125, 0.5)
    assert row("s", raftfs=[1.0]).speedups(["low"]) is None


def test_loss_is_conclusive_only_in_each_of_several_rounds() -> None:
    assert is_conclusive_loss(row("/s", raftfs=[1.0, 3.0], peer=[2.0, 4.0]), "peer")
    assert is_conclusive_loss(row("s", raftfs=[2.0, 4.0], peer=[1.0, 3.0]), "peer")
    assert not is_conclusive_loss(row("/s", raftfs=[1.0, 1.0, 5.0], peer=[2.0, 2.0, 4.0]), "peer")
    assert not is_conclusive_loss(row("/s", raftfs=[1.0], peer=[2.0]), "peer")
    assert not is_conclusive_loss(row("/s", raftfs=[1.0, 1.0]), "peer")


def test_speedup_over_the_first_peer_has_its_own_column() -> None:
    rows = {"Put": row("/s", raftfs=[4.0], first=[2.0], second=[8.0])}
    header, _, values = tables.render(Result("s3", "", MACHINE, 1, ["first", "second"], rows=rows)).splitlines()[:3]
    assert header.endswith("| speedup over the best peer | speedup over first |")
    assert values.endswith("| **0.50** | **2.00** |")


def test_summary_adds_the_worst_workload_of_each_variant() -> None:
    def result(**speedups: float) -> Result:
        rows = {name: row("/s", raftfs=[speedup], peer=[1.0]) for name, speedup in speedups.items()}
        return Result("s3_clients", "", MACHINE, 1, ["peer"], rows=rows)

    plain = result(chosen=2.0, omitted=0.9, slow=0.5, slow_with_tls=1.0)
    secure = result(chosen=3.0, omitted=0.9, slow=0.6, slow_with_tls=0.4)
    assert tables.render_summary(plain, secure, ["chosen"]).splitlines()[2:] == [
        "| chosen | 2.00/s | 1.00/s | **2.00** | **3.00** |",
        "| slow | 0.50/s | 1.00/s | **0.50** | **0.60** |",
        "| slow_with_tls | 1.00/s | 1.00/s | **1.00** | **0.40** |",
    ]


def test_survey_ranks_each_way_against_the_cheapest_of_its_job() -> None:
    costs = {
        ("Copy", "library"): Cost(0.5, 1.5, 10, 10),
        ("Copy", "command"): Cost(0.5, 0.5, 10, 10),
        ("List", "library"): Cost(0.0, 0.0, 1, 0),
        ("List", "mount"): Cost(0.1, 0.1, 100, 0),
    }
    gaps = [(name, round(gap)) for name, gap, _ in rank(costs)]
    assert gaps == [("List: `mount`", 10), ("Copy: `library`", 2), ("Copy: `command`", 1), ("List: `library`", 1)]


def test_busiest_processes_bound_the_request_rate() -> None:
    rows = {"Get": Row("/s", {"raftfs": [Sample(1.0, busiest_process_ms=0.3, busiest_node_ms=0.05)]})}
    lines = tables.render_busiest(Result("s3", "", MACHINE, rows=rows)).splitlines()
    assert lines[2] == "| Get | 0.30 ms | 3,300/s | 0.050 ms | 20,000/s |"


def test_upload_ceiling_comes_from_the_loop_of_the_default_deployment() -> None:
    def measured(unit: str, loop_ms: float) -> Row:
        default = Sample(1.0, cpu_ms=30.0, leader_loop_ms=loop_ms)
        return Row(unit, {"with local reads": [Sample(1.0, leader_loop_ms=1.0)], "raftfs": [default]})

    result = Result("s3_clients_tls", "", MACHINE)
    result.rows = {"tree upload": measured("files/s", 2.0), "download": measured("MB/s", 3.0)}
    assert tables.render_upload_ceiling(result) is None
    result.rows["upload"] = measured("MB/s", 7.0)
    assert tables.render_upload_ceiling(result).splitlines()[2:] == ["| upload | a CPU | 7.00 ms | 140 MB/s |"]


def test_cpu_time_of_the_main_thread_excludes_other_threads() -> None:
    def work() -> None:
        while time.thread_time() < 0.1:
            pass

    with ThreadPoolExecutor(1) as pool:
        pool.submit(work).result()
    assert 0 < machine.main_thread_cpu_time_s(os.getpid()) < machine.cpu_time_s([os.getpid()]) - 0.05


def test_playbooks_have_the_defaults_that_the_benchmark_claims() -> None:
    """If this fails, change bench/deployment.py too."""
    defaults = yaml.safe_load((ROOT / "deploy/roles/raftfs/defaults/main.yml").read_text())
    assert defaults["raftfs_s3_local_reads"] is False
    assert defaults["raftfs_s3_workers"] == 0
    assert defaults["raftfs_s3_options"] == []


def test_workers_count_as_processes_of_their_server() -> None:
    command = ["bash", "-c", "cat <&0 & echo $!; wait"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent:
        child = int(parent.stdout.readline())
        assert machine.with_children(parent.pid) == [parent.pid, child]


def test_measurement_is_invalid_if_its_throttling_fails() -> None:
    impossible_pid = int(Path("/proc/sys/kernel/pid_max").read_text())
    others = set(multiprocessing.active_children())
    measurement = ExitStack()
    measurement.enter_context(throttled([impossible_pid], 0.1))
    (throttler,) = set(multiprocessing.active_children()) - others
    throttler.join()
    with pytest.raises(VerificationError, match="ended with status 1"):
        measurement.close()


def test_saved_results_render_as_tables_and_a_chart(tmp_path: Path) -> None:
    rows = {"Put <4 KiB>": row("/s", raftfs=[1000.0, 2000.0], peer=[3000.0, 3000.0])}
    results.save(Result("s3", "a command", MACHINE, rounds=2, peers=["peer"], rows=rows), tmp_path)
    assert results.load(tmp_path, "library") is None
    saved = results.load(tmp_path, "s3")
    assert saved is not None

    lines = tables.render(saved).splitlines()
    assert "| Put <4 KiB> | 1,500/s | 3,000/s | **0.50** (0.33–0.67) |" in lines
    assert "| Put <4 KiB> | 20.0 / 1.50 | 20.0 / 1.50 |" in lines

    svg = ElementTree.fromstring(chart.render(saved, "A & B"))
    ours, theirs = svg.findall("{*}rect")[-2:]
    assert 2 * int(ours.attrib["width"]) == int(theirs.attrib["width"])
    assert int(theirs.attrib["x"]) + int(theirs.attrib["width"]) < int(svg.attrib["width"])
