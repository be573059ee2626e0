"""Phases of the deploy test: a second administrator, stolen and lost secrets, and expired certificates."""

import asyncio
import json
import shutil
from typing import Final

from raftfs import AsyncClient
from raftfs.common.net import certificates
from raftfs.errors import NotTrusted, Unauthorized
from tests.deploy.harness.controller import AnsibleController
from tests.deploy.harness.managed_cluster import PROMETHEUS_DIR
from tests.deploy.harness.site_repository import SiteRepository
from tests.deploy.scenario import checks
from tests.deploy.scenario.interfaces import use_all_interfaces
from tests.deploy.scenario.runner import CheckFailed, Scenario

# The playbooks of 0.4.1 passed the certificates as systemd credentials, which a running node cannot reload.
_USE_SYSTEMD_CREDENTIALS: Final = """set -e
sed -i s,/etc/raftfs/tls/,/run/credentials/raftfs-node.service/, /etc/raftfs/node.toml
unit=/etc/systemd/system/raftfs-node.service
for file in ca.crt node.crt node.key; do sed -i "/^User=/a LoadCredential=$file:/etc/raftfs/tls/$file" $unit; done
sed -i /^SupplementaryGroups=/d $unit
chown root:root /etc/raftfs/tls/node.key
systemctl daemon-reload"""
_MOMENT_DAYS: Final = 1e-9


async def second_controller(trial: Scenario) -> None:
    """A colleague imports the collection into a repository with its own ansible.cfg, an INI inventory and
    ``ansible_become``. Without the secrets, nothing changes. With an encrypted copy, a certificate is renewed."""
    site = trial.site
    repository = SiteRepository(trial.folder / "colleague")
    await asyncio.to_thread(lambda: repository.install(repository.build_archive()))
    lines = []
    for group, hosts in site.groups().items():
        lines += [f"[{group}]", *(f"{host} ansible_host={values['ansible_host']}" for host, values in hosts.items())]
    (repository.inventory / "hosts").write_text("\n".join(lines))
    variables = site.variables | {"ansible_become": True, "ansible_connection": "ssh"}
    del variables["raftfs_tls_dir"]
    (repository.inventory / "group_vars/all.json").write_text(json.dumps(variables))
    colleague = AnsibleController(trial.fleet, repository.folder / "logs", repository.folder)
    before = await checks.invocations(site)

    rejected = await colleague.play_inventory(repository.inventory, "site.yml", extra={}, must_fail=True)
    checks.expect_rejected(rejected, "a run without the secrets", ".pki/ca.crt is missing, but is in use on")

    pki = shutil.copytree(site.trust.folder, repository.inventory / ".pki")
    secrets = [*pki.glob("*.key"), *pki.glob("*.token")]
    await asyncio.to_thread(repository.run, "ansible-vault", "encrypt", *map(str, secrets))
    (pki / "n2.crt").unlink()
    recap = await colleague.play_inventory(repository.inventory, "site.yml", "-vvv", extra={})
    if sum(recap.changed_hosts.values()) != 2:
        raise CheckFailed(f"one certificate should be issued and installed, but the changes are {recap.changed_hosts}")
    shown = recap.output + await asyncio.to_thread(repository.run, "ansible-inventory", "-i", str(pki.parent), "--list")
    if "PRIVATE KEY" in shown or any(path.read_text().strip() in shown for path in site.trust.folder.glob("*.token")):
        raise CheckFailed("Ansible has printed a key or a token")
    await checks.expect_restarted(site, before, set())
    await asyncio.to_thread(repository.run, "ansible-vault", "decrypt", str(pki / "n2.key"))  # fails for a plain key
    for name in ("n2.crt", "n2.key"):
        shutil.copy(pki / name, site.trust.folder)
    await checks.expect_current_certificates(site)


async def stolen_credentials(trial: Scenario) -> None:
    """The security guide's procedure, for the playbooks' own credentials and for a key of the apply file."""
    site = trial.site
    loot = shutil.copytree(site.trust.folder, trial.folder / "stolen")
    stolen = {name: {"token": f"@{loot / name}.token"} for name in ("s3-f1", "webdav-f1", "prometheus")}
    stolen |= {name: {"cert": f"{loot / name}.crt", "key": f"{loot / name}.key"} for name in ("backup-f1", "mount-f1")}
    before = await checks.invocations(site)
    async with site.connect() as client:
        for name in (*stolen, "my_app"):
            await client.admin.tokens.revoke(name, descendants=True)
        secret = "another-secret-from-the-vault"
        site.variables["raftfs_apply_secrets"] = {"APP_SECRET": secret}
        await site.play("site.yml")
        if await client.admin.tokens.s3_secret("my_app") != secret:
            raise CheckFailed("the declared key does not have its new secret")
    url = site.cluster.urls[site.members[0]]
    for name, credential in stolen.items():
        async with AsyncClient(url, ca=site.trust.bundle, **credential) as thief:
            try:
                await thief.admin.cluster.status()
            except Unauthorized:
                continue
        raise CheckFailed(f"the revoked credential {name} is accepted again")
    await checks.expect_restarted(site, before, {"s3 on f1", "webdav on f1", "mount on f1"})
    await use_all_interfaces(trial, "after-theft")
    for options in ("--cert backup.crt --key backup.key", f"--token @{PROMETHEUS_DIR}/raftfs.token"):
        await site.run("f1", f"cd /etc/raftfs/tls && raftfs --ca ca.crt {options} token whoami --endpoint {url}")


async def lost_secrets(trial: Scenario) -> None:
    """All secrets are lost, and replaced on request. The old copy, which turns up again, cannot be reinstated."""
    site = trial.site
    old = site.trust.folder.rename(trial.folder / "lost-pki")
    with checks.following_ca_changes(trial):
        await site.play("site.yml", variables={"raftfs_replace_secrets": "all"})
    await site.wait_healthy()
    await use_all_interfaces(trial, "new-secrets")
    for name in ("root", "s3-f1", "webdav-f1", "prometheus"):
        async with site.connect(f"@{site.trust.folder / name}.token") as client:
            await client.admin.cluster.status()
        async with site.connect(f"@{old / name}.token") as client:
            try:
                await client.admin.cluster.status()
            except Unauthorized:
                continue
        raise CheckFailed(f"the lost token {name} is still accepted")
    stale = await site.play("site.yml", variables={"raftfs_tls_dir": str(old)}, must_fail=True)
    for name in ("ca.crt", "root.token", "s3-f1.token", "prometheus.token"):
        checks.expect_rejected(stale, "a stale copy", f"{name} differs from the one in use")
    await trial.wait_for_writes()


async def expired_certificates(trial: Scenario) -> None:
    """The members run with expired certificates. site.yml restarts only the two that cannot reload theirs."""
    site = trial.site
    for name in site.members:
        machine = site.machine(name)
        issued = certificates.issue(site.trust.folder, name, hosts=[machine.address], days=_MOMENT_DAYS, replace=True)
        for kind in (".crt", ".key"):
            shutil.copyfile(issued.with_suffix(kind), machine.root / f"etc/raftfs/tls/node{kind}")
    for name in site.members[1:]:
        await site.run(name, _USE_SYSTEMD_CREDENTIALS)
    await asyncio.gather(*(site.run(name, "systemctl restart raftfs-node") for name in site.members))
    async with site.connect_to(site.cluster.urls[site.members[0]]) as client:
        try:
            await client.admin.cluster.status()
        except NotTrusted as error:
            if "expired" not in str(error):
                raise
        else:
            raise CheckFailed("an expired certificate was accepted")
    before = await checks.invocations(site)
    await site.play("site.yml")
    await checks.expect_restarted(site, before, {f"node on {name}" for name in site.members[1:]})
    await checks.expect_current_certificates(site)
    await trial.wait_for_writes()
