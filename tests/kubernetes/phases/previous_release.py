"""A phase of the Kubernetes test: the last release's chart and image are upgraded to this one's while a pod writes."""

import re
from pathlib import Path
from typing import Final

from raftfs.compatibility.version_numbers import FORMAT_VERSION
from tests.kubernetes.harness import images, manual
from tests.kubernetes.harness.cluster import Kubernetes, expect
from tests.kubernetes.phases import upgrade, volume_mounts
from tests.kubernetes.scenario import KubernetesScenario
from tests.support import releases
from tests.support.repository import ROOT

_PAGE: Final = "docs/operations/kubernetes.md"
_VALUES: Final = {"csi.enabled": True, "members.config": {"chunk_grace_s": 7200}, "s3.replicas": 1}


async def upgrade_previous_release(scenario: KubernetesScenario) -> None:
    """Install as the last release's manual says, and upgrade with the same values as this one's says. Pods keep their
    mounts, and new pods get volumes from the old mounter."""
    release = scenario.release
    await _install(scenario)
    kubernetes, volume = await volume_mounts.create_volume(scenario, "shop")
    mounter = await volume_mounts.pod_name(scenario, volume_mounts.MOUNTER)
    async with volume_mounts.start_workers(scenario, kubernetes, volume) as workers:
        values = (scenario.folder / "values.yaml").read_text()
        _use_chart_of(ROOT, scenario.folder)
        async with upgrade.record_pod_events(scenario) as events:
            await release.follow_manual("Upgrade", "helm upgrade")
        expect((scenario.folder / "values.yaml").read_text() == values, "the values have changed")
        restarts = upgrade.find_restarts(events)
        expect(restarts == [[one] for one in reversed(release.members)], f"members were down like this: {restarts}")
        await upgrade.wait_for_format(scenario, FORMAT_VERSION)
        await workers.expect_progress("after the upgrade")
        await _check_new_volume(scenario)
        await workers.verify(f"/volumes/{volume}")
    expect(await volume_mounts.pod_name(scenario, volume_mounts.MOUNTER) == mounter, "the mounter was replaced")
    await _check_images(scenario.kubernetes, release.selector, mounter)
    await scenario.expect_recovery()


async def _install(scenario: KubernetesScenario) -> None:
    """Run the installation of the last release's manual, with that release's chart and ``raftfs`` command."""
    release, clone = scenario.release, scenario.folder / "previous-clone"
    releases.extract_files(releases.PREVIOUS, clone, "deploy", _PAGE)
    code = releases.extract_release(releases.PREVIOUS, clone / "code")
    chart = clone / "deploy/helm/raftfs/Chart.yaml"
    chart.write_text(re.sub(r"(?m)^appVersion: .*", f"appVersion: {images.PREVIOUS_TAG}", chart.read_text()))
    _use_chart_of(clone, scenario.folder)
    release.set(_VALUES)
    await scenario.kubernetes.enforce("privileged")
    commands = manual.example("Install", "helm install", _PAGE, clone)
    await scenario.kubernetes.run("env", f"PYTHONPATH={code.folder}", "bash", "-euo", "pipefail", "-c", commands)
    release.cluster.tls = release.tls()
    await scenario.start_clients(release.cluster, release.connect)
    await scenario.write_large_file()
    await upgrade.wait_for_format(scenario, releases.PREVIOUS)


def _use_chart_of(clone: Path, folder: Path) -> None:
    (folder / "deploy").unlink()
    (folder / "deploy").symlink_to(clone / "deploy")


async def _check_new_volume(scenario: KubernetesScenario) -> None:
    kubernetes, volume = await volume_mounts.create_volume(scenario, "bank")
    spec = volume_mounts.pod_spec(scenario, ["sleep", "infinity"])
    await kubernetes.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "app"}, "spec": spec})
    await kubernetes.wait_ready("app")
    await kubernetes.execute("app", "sh", "-c", "echo new > /data/file")
    async with scenario.release.connect() as client:
        expect(await client.read(f"/volumes/{volume}/file") == b"new\n", "a new pod's file is missing")


async def _check_images(kubernetes: Kubernetes, selector: str, mounter: str) -> None:
    """Only the mounter still runs the old image."""
    old = set()
    for pod in await kubernetes.list("pods", f"{selector},!job-name"):
        is_old = pod["spec"]["containers"][0]["image"].endswith(f":{images.PREVIOUS_TAG}")
        if is_old and "deletionTimestamp" not in pod["metadata"]:
            old.add(pod["metadata"]["name"])
    expect(old == {mounter}, f"these pods run the old image: {old}")
