"""Runs ``raftfs doctor``, and selects the findings of its report."""

import json
import subprocess
from typing import Any

from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command, raftfs_environment
from raftfs_cli.terminal import exit_codes
from tests.support.clusters import wait_until


def run_doctor(cluster: LocalCluster, *options: str) -> tuple[int, dict[str, Any]]:
    """Run ``raftfs doctor`` through the frontend, and return its exit code and JSON report."""
    ca = [] if cluster.ca is None else ["--ca", str(cluster.ca)]
    done = subprocess.run(
        [*raftfs_command(), "-e", cluster.url, *ca, "doctor", "--json", *options],
        env=raftfs_environment(),
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.stdout, done.stderr
    return done.returncode, json.loads(done.stdout)


def findings_about(report: dict[str, Any], about: str) -> list[dict[str, Any]]:
    assert all(finding["what"] and finding["do"] for finding in report["findings"])
    return [finding for finding in report["findings"] if finding["about"] == about]


def wait_for_findings(cluster: LocalCluster, about: str, where: list[str]) -> dict[str, Any]:
    """Return the first report whose findings on ``about`` are exactly at ``where``. A busy machine may be slow."""

    def matching_report() -> dict[str, Any] | None:
        code, report = run_doctor(cluster)
        assert code == (exit_codes.OK if report["ok"] else exit_codes.FAILURE)
        return (
            report if sorted(finding["where"] for finding in findings_about(report, about)) == sorted(where) else None
        )

    return wait_until(f"findings about {about} at {where}", matching_report, timeout_s=180)
