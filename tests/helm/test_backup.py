"""The chart's backup CronJob, and the values with which a backup is restored."""

import asyncio
import os
import shlex
import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

from raftfs.common import encryption
from raftfs.copying import backup
from tests.copying.portable.conftest import Clusters, clusters
from tests.support.helm import CHART, REQUIRED, Objects, helm, render

__all__ = ["clusters"]

pytestmark = pytest.mark.cluster

ENABLED: dict[str, Any] = {
    "members": {"config": {"backup_recipients": ["age1example"]}},
    "backup": {"enabled": True, "claimName": "nas"},
    "prometheus": {"enabled": True},
}


@pytest.fixture(scope="module")
def objects() -> Objects:
    return render(**ENABLED)


def backup_pod(objects: Objects) -> Any:
    return objects["CronJob", "files-raftfs-backup"]["spec"]["jobTemplate"]["spec"]["template"]["spec"]


def test_job_can_only_read_the_store(objects: Objects) -> None:
    pod = backup_pod(objects)
    [credentials] = [volume["projected"] for volume in pod["volumes"] if "projected" in volume]
    keys = [item["key"] for source in credentials["sources"] for item in source["secret"]["items"]]
    assert keys == ["backup.token", "ca.crt"]
    assert not any("secret" in volume for volume in pod["volumes"])
    assert pod["automountServiceAccountToken"] is False
    [setup] = [one for (kind, name), one in objects.items() if kind == "Job" and "-setup" in name]
    assert "/etc/raftfs/tokens/backup.token=reader:/" in yaml.safe_dump(setup)


def test_off_site_step_precedes_the_report_and_has_only_its_own_secrets() -> None:
    step = {"script": 'cd "$BACKUP_DIR"\necho $$ $(HOME)\n', "image": "example/restic:1", "secretName": "bucket"}
    pod = backup_pod(render(**ENABLED | {"backup": ENABLED["backup"] | {"offsite": step}}))
    create, offsite = pod["initContainers"]
    [report] = pod["containers"]
    assert f"--defer-report {report['command'][-1]}\n" in create["command"][-1]
    assert offsite["image"] == step["image"]
    assert offsite["command"] == ["sh", "-euc", 'cd "$$BACKUP_DIR"\necho $$$$ $$(HOME)\n']
    assert offsite["securityContext"] == create["securityContext"]
    assert offsite["envFrom"] == [{"secretRef": {"name": "bucket"}}]
    assert [mount["name"] for mount in offsite["volumeMounts"]] == ["backups", "offsite-tmp"]
    assert "envFrom" not in create | report


def test_release_does_not_own_the_destination(objects: Objects) -> None:
    assert not {kind for kind, _ in objects} & {"PersistentVolumeClaim", "PersistentVolume"}


def test_absent_values_have_their_defaults(objects: Objects) -> None:
    absent = dict.fromkeys(
        ["schedule", "timeZone", "suspend", "keep", "timeoutHours", "alertAfterHours", "podLabels", "offsite"]
    )
    reused = render(**ENABLED | {"backup": ENABLED["backup"] | absent})
    for kind in ("CronJob", "PrometheusRule"):
        assert reused[kind, "files-raftfs-backup"] == objects[kind, "files-raftfs-backup"]


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"members": {}}, "requires members.config.backup_recipients"),
        ({"backup": {"enabled": True}}, "backup.claimName is required"),
        ({"backup": {"enabled": True, "claimName": "s3://backups"}}, "not the name of a PersistentVolumeClaim"),
        ({"backup": ENABLED["backup"] | {"offsite": {"image": "restic"}}}, "backup.offsite.script is required"),
        ({"backup": ENABLED["backup"] | {"offsite": {"script": "true"}}}, "backup.offsite.image is required"),
    ],
)
def test_incomplete_values_are_rejected(changes: dict[str, Any], message: str) -> None:
    assert message in helm("template", values=REQUIRED | ENABLED | changes).stderr


def test_nothing_writes_to_a_store_that_awaits_its_restore(tmp_path: Path) -> None:
    own = ENABLED | {"csi": {"enabled": True}, "webdav": {"enabled": True}, "apply": {"directories": [{"path": "/a"}]}}
    (tmp_path / "values.yaml").write_text(yaml.safe_dump(own))
    files = ("--values", str(tmp_path / "values.yaml"), "--values", str(CHART / "values-restore.yaml"))
    done = helm("template", *files, "files", values=REQUIRED)
    assert done.returncode == 0, done.stderr
    found = {(one["kind"], one["metadata"]["name"]): one for one in yaml.safe_load_all(done.stdout) if one}
    servers = [name for kind, name in found if kind in ("Deployment", "DaemonSet", "CronJob")]
    assert servers == ["files-raftfs-restore"]
    assert found["ConfigMap", "files-raftfs-setup"]["data"] == {"store.toml": ""}


async def test_job_prunes_only_after_it_has_verified(tmp_path: Path, clusters: Clusters) -> None:
    recipient = encryption.create_identity_file(tmp_path / "backup.key")
    admin = await clusters.start("cluster", backup_recipients=[recipient])
    keep_one = {"keep": {"last": 1, "daily": 0, "weekly": 0, "monthly": 0}}
    [container] = backup_pod(render(**ENABLED | {"backup": ENABLED["backup"] | keep_one}))["containers"]
    *shell, script = container["command"]
    directory = tmp_path / "backups"
    environment = os.environ | {
        "DIRECTORY": str(directory),
        "RAFTFS_ENDPOINTS": admin.options.endpoints[0],
        "RAFTFS_TOKEN": await admin.admin.tokens.create("backup", ["reader:/"]),
    }

    async def run_job() -> int:
        program = f'raftfs() {{ {shlex.quote(sys.executable)} -m raftfs_cli "$@"; }}\n'
        return await (await asyncio.create_subprocess_exec(*shell, program + script, env=environment)).wait()

    await backup.create(admin, directory)
    await admin.write("/new", b"new")
    (directory / "unexpected").touch()
    assert await run_job() == 1
    assert len(backup.list_backups(directory)) == 2
    (directory / "unexpected").unlink()
    assert await run_job() == 0
    assert [one.files for one in backup.list_backups(directory)] == [1]
