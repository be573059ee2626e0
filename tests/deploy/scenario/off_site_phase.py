"""A phase of the deploy test: the manual's off-site step for backups, with restic and MinIO.

The step fails until the repository exists, which the playbooks, ``doctor.yml`` and the backup reports must all show.
"""

import asyncio
import shlex
import shutil
from typing import Any, Final

import yaml

from tests.deploy.harness.fleet import HUB_ADDRESS
from tests.deploy.scenario.backup_phases import expect_output
from tests.deploy.scenario.runner import CheckFailed, Scenario
from tests.support import off_site
from tests.system.s3_clients import servers

_HOST: Final = "f1"
_PASSWORD: Final = "it's a $ecret"
_SCRIPT: Final = "/etc/raftfs/backup-offsite.sh"


async def copy_off_site(trial: Scenario) -> None:
    """While the step fails, so does the backup, wherever an operator looks. Then it succeeds, and is removed again."""
    site = trial.site
    restic = shutil.which("restic")
    if restic is None:
        raise CheckFailed("restic is missing: run scripts/packages.sh")
    shutil.copy(restic, site.machine(_HOST).root / "usr/local/bin")  # the machines reach no mirror
    with off_site.bucket(trial.folder / "minio", HUB_ADDRESS) as url:
        variables = _variables(url)
        configured = await site.play("site.yml", variables=variables)
        if servers.SECRET in configured.output + await site.run(_HOST, "systemctl show raftfs-backup"):
            raise CheckFailed("the playbook or the unit reveals a secret of the off-site step")
        before = await _reported_revision(trial)

        expect_output(await site.play("backup.yml", must_fail=True), "unable to open config file")
        await site.run(
            _HOST, "systemctl is-failed raftfs-backup && systemctl reset-failed raftfs-backup"
        )  # as a reboot
        diagnosis = await site.play("doctor.yml", "--limit", _HOST, variables=variables, must_fail=True)
        expect_output(diagnosis, "did not finish its off-site step")
        if await _reported_revision(trial) != before:
            raise CheckFailed("the cluster shows a backup whose off-site step has failed")

        exports = off_site.example(off_site.RESTIC, "BUCKET-KEY", url).replace(
            "ENCRYPTION-PASSWORD", shlex.quote(_PASSWORD)
        )
        await site.run(_HOST, f"{exports}restic init")
        await site.play("backup.yml")
        await site.run(_HOST, "test ! -e /var/lib/raftfs-backup/report.json")
        after = await _reported_revision(trial)
        if after <= before:
            raise CheckFailed("the cluster does not show the backup that is off site")
        download = (
            "restic restore latest --tag complete --target /tmp/downloaded && raftfs backup verify /tmp/downloaded"
        )
        await site.run(_HOST, f"{exports}{download} && ls /tmp/downloaded/backups/*-r{after}.jsonl")
    await site.play("site.yml")
    await site.run(_HOST, f"test ! -e {_SCRIPT} && ! systemctl cat raftfs-backup | grep offsite")


def _variables(bucket_url: str) -> dict[str, Any]:
    """Return the manual's variable, with what it takes from a vault and from a file."""
    variables = off_site.example("Backup and restore", "vault", bucket_url, page="docs/operations/ansible.md")
    step = yaml.safe_load(variables)["raftfs_backup_offsite"]
    return {
        "raftfs_backup_offsite": step | {"script": off_site.example(off_site.RESTIC, "restic forget")},
        "vault_restic_password": _PASSWORD,
        "vault_bucket_key": servers.KEY,
        "vault_bucket_secret": servers.SECRET,
    }


async def _reported_revision(trial: Scenario) -> int:
    site = trial.site
    token = (site.trust.folder / "root.token").read_text().strip()
    url = site.cluster.urls[site.members[0]]
    return await asyncio.to_thread(off_site.reported_revision, url, token, site.trust.context)
