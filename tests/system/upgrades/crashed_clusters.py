"""The contents of the archives ``crashed/format-*.tar.xz``. ``tests/recorders/crashed_cluster.py`` has written them.

Each has two images of one cluster of three members after a power cut. In both, n1 and n2 have acknowledged writes that
are only in their logs, a different number each, and n3 has been down for some time:

- In ``lagging``, n3 can catch up from the others' logs.
- In ``compacted``, they have dropped those entries, so n3 needs a state transfer.

``backup``, ``standby`` and ``bucket.json`` are copies from just before n3 went down. Replication exists since format 4.
``facts.json`` has what the release's own client saw at those three moments.
"""

import hashlib
import json
import subprocess
from collections.abc import Container, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from raftfs.client import Client
from raftfs.testing import LocalCluster
from tests.support.clusters import NO_ELECTIONS
from tests.support.releases import PREVIOUS, RELEASES

FIRST_FORMAT_WITH_REPLICATION = 4
SHORT_LOG = {"journal_segment_bytes": 65_536, "journal_segments_kept": 4}
TRANSFER_MESSAGE = "installing the snapshot"
_LOG_LINES = 40


def archive_path(format: int) -> Path:
    return Path(__file__).parent / "crashed" / f"format-{format}.tar.xz"


def formats(*, in_ci: Container[int] = (), first: int = 1, last: int = PREVIOUS) -> list[Any]:
    """Return the released formats from ``first`` to ``last`` as pytest parameters, ``deep`` unless ``in_ci``."""
    recorded = [format for format in RELEASES if first <= format <= last]
    return [pytest.param(format, marks=() if format in in_ci else pytest.mark.deep) for format in recorded]


def source_cluster(directory: Path) -> LocalCluster:
    return LocalCluster(3, directory, cluster_id="crashed", **SHORT_LOG, **NO_ELECTIONS)


def standby_cluster(directory: Path) -> LocalCluster:
    return LocalCluster(1, directory, cluster_id="standby")


def start_nodes(cluster: LocalCluster, nodes: Sequence[str]) -> None:
    for node in nodes:
        cluster.start(node, wait=False)
    cluster.wait_ready(*nodes)


def print_logs(cluster: LocalCluster) -> None:
    for node in cluster.nodes:
        print(f"--- log of {node}\n{cluster.log_tail(node, _LOG_LINES)}")


def aws_environment(url: str) -> dict[str, str]:
    keys = {"AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "secret"}
    return {"AWS_ENDPOINT_URL": url, "AWS_DEFAULT_REGION": "us-east-1", **keys}


def read_digests(fs: Client) -> dict[str, str]:
    files = [entry.path for entry in fs.list("/", recursive=True) if entry.type == "file"]
    return {path: hashlib.sha256(fs.read(path)).hexdigest() for path in files}


@dataclass(frozen=True)
class Recording:
    format: int
    folder: Path

    @classmethod
    def extract(cls, format: int, folder: Path) -> Recording:
        folder.mkdir()
        command = ["tar", "--extract", "--no-same-owner", "--file", archive_path(format), "--directory", folder]
        subprocess.run(command, check=True)
        return cls(format, folder)

    def facts(self, moment: str) -> dict[str, Any]:
        """``moment`` is "copied", "lagging" or "compacted"."""
        return json.loads((self.folder / "facts.json").read_text())[moment]

    def install(self, image: str, cluster: LocalCluster) -> None:
        """Copy an image into the data directories of a cluster that has never run."""
        for node in cluster.nodes:
            cluster.data_dir(node).mkdir(mode=0o700, parents=True, exist_ok=True)
            for item in (self.folder / image / node).iterdir():
                item.copy_into(cluster.data_dir(node), preserve_metadata=True)
