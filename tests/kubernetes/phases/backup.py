"""A phase of the Kubernetes test: scheduled backups, and their restore into new installations."""

import os
import re
import shutil
from dataclasses import dataclass
from typing import Final

import yaml

from raftfs import AsyncClient
from raftfs.copying.portable.version_export import export_versions
from tests.kubernetes.harness import manual
from tests.kubernetes.harness.cluster import READY_S_MAX, Kubernetes, Object, expect
from tests.kubernetes.harness.release import Release
from tests.kubernetes.phases.off_site_backup import back_up_through_bucket
from tests.kubernetes.phases.provisioning import claim
from tests.kubernetes.phases.volume_mounts import create_volume, pod_spec
from tests.kubernetes.scenario import KubernetesScenario

_BUCKET: Final = "archive"
_TIMEOUT: Final = f"--timeout={READY_S_MAX}s"
_USER_ID: Final = 7400


@dataclass(frozen=True)
class _Original:
    """What a restored store must have. No values file declares any of it."""

    token: str
    s3_secret: str
    first_version_id: str
    bucket: list[object]


class _NewInstallation:
    """The release in the namespace ``restored``. It has one member, and a CSI driver of its own."""

    def __init__(self, scenario: KubernetesScenario) -> None:
        self._scenario = scenario
        self.folder = scenario.folder / "restored"
        self.folder.mkdir()
        for name in ("raftfs-secrets", "backup.key"):
            (self.folder / name).symlink_to(scenario.folder / name)
        self.kubernetes = Kubernetes(self.folder, "restored")
        self.release = Release(self.kubernetes)
        self.release.secrets = self.folder / "restored-secrets"
        del self.release.members[1:]
        old = scenario.release.values
        self.release.set({"image": old["image"], "backup": old["backup"], "members.config": old["members"]["config"]})
        self.release.set({"members.replicas": 1, "s3.replicas": 1, "frontend.replicas": 1})
        self.release.set({"csi.enabled": True, "csi.driverName": "csi.restored", "csi.storageClass.name": "restored"})
        self.release.set({"csi.node.mounterResources.requests.cpu": "10m"})

    async def run(self, script: str) -> str:
        """Run commands of the manual, with ``restored`` as the default namespace."""
        switch = (
            'cp "$KUBECONFIG" kubeconfig; export KUBECONFIG=$PWD/kubeconfig\n'
            "kubectl config set-context --current --namespace restored\n"
        )
        return await self.kubernetes.run("bash", "-euo", "pipefail", "-c", switch + script)

    async def restore(self, directory: str) -> None:
        await self.run(manual.example("Restore into a new installation", "helm install"))
        commands = manual.example("Restore into a new installation", "backup restore")
        await self.run(commands.replace("raftfs.default", directory))

    async def start_everything(self) -> None:
        await self.run(manual.example("Restore into a new installation", "helm upgrade"))
        for server in ("frontend", "s3"):
            await self._wait_for_service(server)

    async def _wait_for_service(self, server: str) -> None:
        async def responds() -> bool:
            options = ("--silent", "--max-time", "5", "--cacert", str(self.release.secrets / "ca.crt"))
            probe = ("curl", *options, "--output", os.devnull, "--write-out", "%{http_code}", self.release.urls[server])
            return await self.kubernetes.run(*probe, check=False) != "000"

        await self._scenario.wait_until(f"the restored {server} responds", responds)

    async def expect_contents(self, original: _Original) -> None:
        async with self.release.connect() as admin:
            found = await _describe_bucket(admin)
        expect(found == original.bucket, f"the bucket was {original.bucket}, and is restored as {found}")
        async with self.release.connect(original.token) as client:
            expect(await client.read(f"/{_BUCKET}/report") == b"second", "the old token reads another file")
        download = await self.s3(f"archivist:{original.s3_secret}", f"/{_BUCKET}/report")
        expect(download == "second", f"the old S3 key reads {download!r}")
        target = f"/{_BUCKET}/report?versionId={original.first_version_id}"
        download = await self.s3(f"archivist:{original.s3_secret}", target)
        expect(download == "first", f"the stored version ID reads {download!r}")
        await self.s3(f"app:{(self.release.secrets / 'app.secret').read_text().strip()}", "/uploads?list-type=2")

    async def s3(self, credentials: str, target: str) -> str:
        return await _s3(self.kubernetes, self.release, credentials, target)

    async def delete(self) -> None:
        """Delete the release with all its data, as the manual says."""
        await self.release.uninstall()
        await self.run(manual.example("Uninstall", "kubectl delete"))


async def back_up_and_restore(scenario: KubernetesScenario) -> None:
    """Restore an off-site backup next to the release, with its credentials and new PersistentVolumes. Then delete that
    installation, and restore its own backup with new credentials and the same PersistentVolumes."""
    await _enable_backups(scenario)
    shop, volume = await create_volume(scenario, "backed-up")
    original = await _write_contents(scenario, volume)
    await _run(scenario, manual.example("Schedule backups", "kubectl create job"))
    await back_up_through_bucket(scenario, scenario.folder / "nas/raftfs.default")

    new = _NewInstallation(scenario)
    await scenario.kubernetes.create_namespace("restored", "privileged")
    await _create_destination(scenario, new.kubernetes)
    await new.run(manual.example("Restore into a new installation", "mkdir"))
    await new.restore("raftfs.default")
    listed = await new.run(manual.example("Restore CSI volumes", ".owner"))
    expect(volume in listed, f"the restored store lists these volumes: {listed}")
    await new.start_everything()
    await new.expect_contents(original)
    await shop.apply(claim("copy", restore_from="data", storage_class="restored"))
    await _append_in_pod(scenario, shop, "first restore", expected="original\nfirst restore\n")

    await _wait_for_scheduled_backup(scenario, new.kubernetes)
    await new.delete()
    shutil.rmtree(new.release.secrets)
    await new.restore("raftfs.restored")
    await new.start_everything()
    await new.expect_contents(original)
    await _append_in_pod(scenario, shop, "second restore", expected="original\nfirst restore\nsecond restore\n")

    await _clean_up(scenario, shop, new)
    await scenario.expect_recovery()


async def _run(scenario: KubernetesScenario, script: str) -> str:
    return await scenario.kubernetes.run("bash", "-euo", "pipefail", "-c", script)


async def _s3(kubernetes: Kubernetes, release: Release, credentials: str, target: str) -> str:
    signing = ("--aws-sigv4", "aws:amz:us-east-1:s3", "--header", "x-amz-content-sha256:UNSIGNED-PAYLOAD")
    options = ("--fail", "--cacert", str(release.secrets / "ca.crt"), "--user", credentials)
    return await kubernetes.run("curl", *signing, *options, release.urls["s3"] + target)


async def _enable_backups(scenario: KubernetesScenario) -> None:
    destination = scenario.folder / "nas"
    destination.mkdir()
    os.chown(destination, _USER_ID, _USER_ID)
    await _create_destination(scenario, scenario.kubernetes)
    recipient = (await _run(scenario, manual.example("Schedule backups", "keygen"))).splitlines()[0]
    values = yaml.safe_load(manual.example("Schedule backups", "claimName").replace("age1...", recipient))
    changes = {f"members.config.{key}": value for key, value in values["members"]["config"].items()}
    # Only the phase decides when a backup runs, even at 02:30.
    changes["backup"] = values["backup"] | {"suspend": True, "resources": {"requests": {"cpu": "10m"}}}
    await scenario.kubernetes.enforce("privileged")
    await scenario.release.upgrade(changes | {"csi.enabled": True})


async def _create_destination(scenario: KubernetesScenario, kubernetes: Kubernetes) -> None:
    """Create the manual's claim, with a directory of this machine in place of the NFS export."""
    volume, backups = yaml.safe_load_all(manual.example("Schedule backups", "nfs:"))
    del volume["spec"]["nfs"]
    volume["spec"]["hostPath"] = {"path": str(scenario.folder / "nas")}
    volume["metadata"]["name"] = backups["spec"]["volumeName"] = f"backups-{kubernetes.namespace}"
    await kubernetes.apply(volume, backups)


async def _write_contents(scenario: KubernetesScenario, volume: str) -> _Original:
    async with scenario.release.connect() as admin:
        await admin.write(f"/volumes/{volume}/log", b"original\n")
        await admin.mkdir(f"/{_BUCKET}")
        await admin.buckets.set(_BUCKET, versioning="Enabled", tags={"team": "legal"})
        for content in (b"first", b"second"):
            await admin.write(f"/{_BUCKET}/report", content)
        await admin.write(f"/{_BUCKET}/deleted", b"chunks" * 500_000)
        await admin.remove(f"/{_BUCKET}/deleted")
        token = await admin.admin.tokens.create("auditor", [f"reader:/{_BUCKET}"])
        s3_secret = await admin.admin.tokens.create("archivist", [f"reader:/{_BUCKET}"], s3=True)
        bucket = await _describe_bucket(admin)
    credentials = f"archivist:{s3_secret}"
    listing = await _s3(scenario.kubernetes, scenario.release, credentials, f"/{_BUCKET}?prefix=report&versions=")
    _, first_version_id = re.findall(r"<VersionId>(.+?)</VersionId>", listing)
    return _Original(token, s3_secret, first_version_id, bucket)


async def _describe_bucket(admin: AsyncClient) -> list[object]:
    """Return the bucket's settings, and the ID, time and content of each version."""
    bucket = await admin.buckets.show(_BUCKET)
    found: list[object] = [bucket.versioning, bucket.tags, bucket.history_policy]
    async for history in export_versions(admin, f"/{_BUCKET}", chunks=True):
        for version in history.versions:
            record = version.record
            found.append((record.path, record.version_id, record.modified_ms, record.is_marker, record.chunks))
    return found


async def _append_in_pod(scenario: KubernetesScenario, kubernetes: Kubernetes, line: str, expected: str) -> None:
    """Add a file to the restored volume, and compare what all its files contain."""
    spec = pod_spec(scenario, ["sleep", "infinity"])
    spec["volumes"][0]["persistentVolumeClaim"]["claimName"] = "copy"
    pod: Object = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "app"}, "spec": spec}
    await kubernetes.apply(pod)
    await kubernetes.wait_ready("app")
    found = await kubernetes.execute("app", "sh", "-c", f"echo {line} > '/data/log {line}' && cat /data/log*")
    expect(found == expected, f"the restored volume has {found!r}")
    await kubernetes.kubectl("delete", "pod", "app")

    async def is_unmounted() -> bool:
        return "pvc-" not in await kubernetes.run("ls", "/run/raftfs-csi/csi.restored")

    await scenario.wait_until("the restored volume is unmounted", is_unmounted)


async def _wait_for_scheduled_backup(scenario: KubernetesScenario, kubernetes: Kubernetes) -> None:
    """Let the CronJob's controller start a backup. It catches up at once on a minute that it has missed."""
    every_minute = '{"spec": {"suspend": false, "schedule": "* * * * *"}}'
    await kubernetes.kubectl("patch", "cronjob", "raftfs-backup", "--patch", every_minute)
    await kubernetes.kubectl("wait", "--for=jsonpath={.status.lastSuccessfulTime}", "cronjob/raftfs-backup", _TIMEOUT)


async def _clean_up(scenario: KubernetesScenario, shop: Kubernetes, new: _NewInstallation) -> None:
    volumes = [f"pv/{one['spec']['volumeName']}" for one in await shop.list("pvc")]
    await shop.kubectl("delete", "pvc", "--all")
    await shop.kubectl("wait", "--for=delete", _TIMEOUT, *volumes)
    await new.delete()
    namespaces = (shop.namespace, new.kubernetes.namespace, "csi-restored-tokens")
    await scenario.kubernetes.kubectl("delete", "namespace", *namespaces, "--wait=false")
