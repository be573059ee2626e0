"""The CPU time of a script that connects and reads one file, relative to the same script with boto3."""

import resource
import statistics
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import boto3

import raftfs
from bench import processes
from bench.results import Sample
from bench.run import Run, verify
from raftfs.testing import LocalCluster

WORKLOAD: Final = "Start, connect and read one file: CPU time"
_UNIT: Final = "× boto3"
_PAIRS_PER_ROUND: Final = 5
_CONTENT: Final = "0123456789" * 100

_WITH_RAFTFS: Final = """
import raftfs
with raftfs.connect() as fs:
    print(fs.read("/startup/file").decode())
"""
_WITH_BOTO3: Final = """
import boto3
s3 = boto3.client("s3")
print(s3.get_object(Bucket="startup", Key="file")["Body"].read().decode())
"""


def measure(run: Run, column: str, cluster: LocalCluster) -> None:
    """Record one sample for each round that the set has run. ``cluster`` needs an S3 gateway."""
    run.result.versions["boto3"] = boto3.__version__
    token = f"@{cluster.token}" if cluster.token else None
    with raftfs.connect(cluster.url, ca=cluster.ca, token=token) as fs:
        fs.write_text("/startup/file", _CONTENT, parents=True)
    environment = _environment(cluster, run.directory / "startup-home")
    for script in (_WITH_RAFTFS, _WITH_BOTO3):
        _cpu_seconds(script, environment)  # compiles the modules
    for _ in range(run.result.rounds):
        ratios = []
        for _ in range(_PAIRS_PER_ROUND):
            ours = _cpu_seconds(_WITH_RAFTFS, environment)
            theirs = _cpu_seconds(_WITH_BOTO3, environment)
            ratios.append(ours / theirs)
        run.record(WORKLOAD, _UNIT, column, Sample(statistics.median(ratios)))


def _environment(cluster: LocalCluster, home: Path) -> dict[str, str]:
    variables = {
        **cluster.s3_environment,
        "AWS_EC2_METADATA_DISABLED": "true",
        "HOME": str(home),
        "PYTHONPYCACHEPREFIX": str(home / "bytecode"),  # both sides run compiled, however they were installed
        "RAFTFS_ENDPOINTS": cluster.url,
    }
    if cluster.ca:
        variables["AWS_CA_BUNDLE"] = variables["RAFTFS_CA"] = str(cluster.ca)
    if cluster.token:
        variables["RAFTFS_TOKEN"] = f"@{cluster.token}"
    return variables


def _cpu_seconds(script: str, environment: Mapping[str, str]) -> float:
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    printed = processes.output([sys.executable, "-c", script], environment)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    verify(printed.strip() == _CONTENT, "a script read different content")
    return after.ru_utime - before.ru_utime + after.ru_stime - before.ru_stime
