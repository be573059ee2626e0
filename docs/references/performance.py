"""Renders the benchmark results that are saved in ``docs/performance``."""

from collections.abc import Iterable, Iterator
from pathlib import Path

from bench import chart, results, sets, tables

RESULTS = Path(__file__).parents[1] / "performance"
PUBLISHED_SETS = tuple(name for name in sets.TIME_SHARES if name not in ("release", "survey"))
"""The comparison with an earlier release and the survey are tools for finding what to fix."""
_CHART_TITLE = "S3 throughput (longer is faster; each workload is scaled to its fastest system)"
_HEADLINE_WORKLOADS = ("`rclone copy`, upload", "`rclone copy`, download", "`mc rm -r`")
"""The table adds the worst workload with and without TLS, and should have at most five rows."""
_MEASURED_FILES = 1_000_000
_EXTRAPOLATED_FILES = 50_000_000
_SUMMARY_WORKLOADS = {
    "Concurrent S3 puts of 4 KiB": ("s3", "Put 4 KiB", "MinIO"),
    "Concurrent S3 gets of 4 KiB": ("s3", "Get 4 KiB", "MinIO"),
    "S3 listings of 1,000 keys": ("s3", "List 1,000 keys", "MinIO"),
    "Sequential write on a mount": ("mount", "Sequential write of 320 MiB", "GlusterFS"),
    "Upload of a tree with rclone and TLS": ("s3_clients_tls", "`rclone copy`, upload", "MinIO"),
    "Upload of 64 MiB with boto3 and TLS": ("s3_clients_tls", "boto3: multipart upload of 64 MiB", "MinIO"),
    "Upload of 64 MiB with TLS over 250 Mbit/s": ("network", "mc: single put of 64 MiB", "MinIO"),
    "Three downloads with TLS over 250 Mbit/s each": ("network", "Three clients get 64 MiB each", "MinIO"),
    "Random writes with fsync on a mount": ("mount", "Random 4 KiB writes with fsync", "GlusterFS"),
}
"""Label → set, row and the system that it is compared with."""
_SETS_WITH_LOCAL_READS = ("s3_clients", "s3", "programs", "memory", "slow_clients", "keys", "overload", "recovery")
"""They use the S3 gateway of LocalCluster."""


def render_summary() -> str:
    """Return the table with which the page on performance opens."""
    rows = []
    for label, (name, workload, peer) in _SUMMARY_WORKLOADS.items():
        result = results.load(RESULTS, name)
        if result is None:
            continue
        row = result.rows[workload]
        value = tables.quantity(row.median(results.RAFTFS), row.unit)
        rows.append([label, value, peer, tables.speedup(row, [peer])])
    return tables.table(["workload", "raftfs", "compared with", "speedup"], rows)


def render_losses() -> str:
    """Return a table of all workloads in which a peer was faster in each of several rounds."""
    rows = []
    for result in _load(PUBLISHED_SETS):
        for peer in result.peers:
            lost = [name for name, row in result.rows.items() if is_conclusive_loss(row, peer)]
            if lost:
                rows.append([peer, f"`{result.name}`", "; ".join(lost)])
    rows.sort()
    return tables.table(["faster system", "set", "workloads"], rows)


def is_conclusive_loss(row: results.Row, peer: str) -> bool:
    speedups = row.speedups([peer])
    if speedups is None or len(row.samples[peer]) < 2:
        return False
    _, _, best_round = speedups
    return best_round < 1


def render_set(name: str) -> str:
    if (result := results.load(RESULTS, name)) is None:
        return f"No results are published for this set. To measure it, run `make bench BENCH={name}`."
    image = "![Bar chart of the S3 throughput in the following table](performance/s3.svg)\n\n" if name == "s3" else ""
    gateway = " The S3 gateway uses local reads." if name in _SETS_WITH_LOCAL_READS else ""
    return image + tables.render(result, with_costs=False) + gateway


def render_upload_ceiling() -> str:
    result = results.load(RESULTS, "s3_clients_tls")
    table = tables.render_upload_ceiling(result) if result else None
    return table or "No results are published."


def render_costs_of_many_files() -> str:
    """Return the costs that grow with the number of files, for the largest measured store and a far larger one."""
    result = results.load(RESULTS, "scale")
    if result is None:
        return "No results are published."
    costs = (  # label, row with the cost per file, unit, and how many of the row's units that is
        ("State database", "State database, per file", "GB", 1e9),
        ("Replacing a member", "Replacing a member, elapsed time per file", "hours", 3_600_000),
        ("First backup, CPU time", "First backup, CPU time per file", "hours", 3_600_000),
    )
    sizes = (_MEASURED_FILES, _EXTRAPOLATED_FILES)
    rows = []
    for label, workload, unit, divisor in costs:
        per_file = result.rows[workload].median(f"{_MEASURED_FILES:,} files")
        assert per_file is not None
        rows.append([label, *(tables.quantity(per_file * files / divisor, unit) for files in sizes)])
    return tables.table(["cost", *(f"{files:,} files" for files in sizes)], rows)


def render_busiest() -> str:
    s3 = results.load(RESULTS, "s3")
    return tables.render_busiest(s3) if s3 else "No results are published."


def render_headline() -> str:
    """Return the README's summary: real programs compared with MinIO, and failover."""
    plain = results.load(RESULTS, "s3_clients")
    secure = results.load(RESULTS, "s3_clients_tls")
    if plain is None or secure is None:
        return "No results are published."
    text = tables.render_summary(plain, secure, _HEADLINE_WORKLOADS)
    failover = results.load(RESULTS, "failover")
    if failover is None:
        return text
    killed, frozen = (tables.quantity(row.median("median"), row.unit) for row in failover.rows.values())
    return f"{text}\n\nMedian failover time is {killed} when the leader's process dies, and {frozen} when it freezes."


def render_machine() -> str:
    saved = _load(sets.DEFAULT)
    return tables.render_machine(saved) if saved else "No results are published."


def render_machines_at_scale() -> str:
    """Return the date, machine and other programs of each set that is measured separately."""
    rows = []
    for result in _load(name for name in PUBLISHED_SETS if name not in sets.DEFAULT):
        machine = result.machine
        programs = "; ".join(f"{name} {version}" for name, version in result.versions.items())
        hardware = f"{machine.cores} cores, {machine.cpu}, {machine.memory_gib} GiB"
        rows.append([f"`{result.name}`", machine.date, hardware, programs])
    return tables.table(["set", "date", "machine", "other programs"], rows)


def _load(names: Iterable[str]) -> list[results.Result]:
    return [result for name in names if (result := results.load(RESULTS, name))]


def charts() -> Iterator[tuple[Path, str]]:
    """Yield the path and content of each chart."""
    if result := results.load(RESULTS, "s3"):
        yield RESULTS / "s3.svg", chart.render(result, _CHART_TITLE)
