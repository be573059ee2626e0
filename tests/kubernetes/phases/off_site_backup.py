"""A part of the backup phase: the manual's off-site step, with restic and MinIO."""

import asyncio
import json
import shutil
from pathlib import Path
from typing import Final

import yaml

from tests.kubernetes.harness import images, manual, node
from tests.kubernetes.harness.cluster import READY_S_MAX, expect
from tests.kubernetes.scenario import KubernetesScenario
from tests.support import off_site

_SECTION: Final = "On Kubernetes"


async def back_up_through_bucket(scenario: KubernetesScenario, directory: Path) -> None:
    """Let the step fail and then succeed. Afterwards, ``directory`` holds only what was downloaded from the bucket."""
    kubernetes = scenario.kubernetes
    with off_site.bucket(scenario.folder / "minio", node.ADDRESS) as url:
        exports = off_site.example(off_site.RESTIC, "BUCKET-KEY", url)

        async def run(script: str) -> None:
            await kubernetes.run("bash", "-euo", "pipefail", "-c", exports + script)

        await run(off_site.example(_SECTION, "kubectl create secret"))
        step = yaml.safe_load(off_site.example(_SECTION, "secretName"))["backup"]["offsite"]
        step |= {"image": images.RESTIC, "script": off_site.example(off_site.RESTIC, "restic forget")}
        await scenario.release.upgrade({"backup.offsite": step})
        before = await _reported_revision(scenario)

        await _expect_failure_without_repository(scenario)
        expect(await _reported_revision(scenario) == before, "the cluster shows a backup that is not off site")

        await run(off_site.example(off_site.RESTIC, "restic init"))
        await run(manual.example("Schedule backups", "kubectl create job"))
        expect(await _reported_revision(scenario) > before, "the cluster does not show the backup that is off site")

        await asyncio.to_thread(shutil.rmtree, directory)
        await run(f"restic restore latest --tag complete --target {directory}; chown -R 7400:7400 {directory}")
    scenario.release.set({"backup.offsite": {}})  # later installations copy these values


async def _expect_failure_without_repository(scenario: KubernetesScenario) -> None:
    kubernetes = scenario.kubernetes
    create = ("create", "job", "--from", "cronjob/raftfs-backup", "no-repository")
    job = json.loads(await kubernetes.kubectl(*create, "--dry-run=client", "--output=json"))
    job["spec"]["backoffLimit"] = 0  # the retries would only take time
    await kubernetes.apply(job)
    await kubernetes.kubectl("wait", "--for=condition=Failed", "job/no-repository", f"--timeout={READY_S_MAX}s")
    log = await kubernetes.kubectl("logs", "job/no-repository", "--container", "offsite")
    expect("unable to open config file" in log, f"the off-site step has logged: {log}")
    await kubernetes.kubectl("delete", "job/no-repository")


async def _reported_revision(scenario: KubernetesScenario) -> int:
    release = scenario.release
    token = (release.secrets / "admin.token").read_text().strip()
    return await asyncio.to_thread(off_site.reported_revision, release.urls[release.members[0]], token, release.tls())
