"""The ordered list of all phases of the deploy test, and the phases that deploy and maintain a cluster."""

import asyncio
import shlex
import shutil
from collections.abc import Sequence
from typing import Any, Final

from raftfs.client.doctor import diagnose
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from tests.deploy.harness.managed_cluster import APP_SECRET, APPLY_VARIABLES, PROMETHEUS_DIR, WORKER_VARIABLES
from tests.deploy.scenario import (
    addresses_phase,
    backup_phases,
    checks,
    killed_phase,
    maintenance_phases,
    membership_phases,
    off_site_phase,
    placement_phase,
    previous_release_phase,
    python_phase,
    secrets_phases,
    sign_in_phase,
    standby_phase,
    upgrade_phases,
    witness_phase,
    workers_phase,
)
from tests.deploy.scenario.interfaces import use_all_interfaces
from tests.deploy.scenario.runner import CheckFailed, PhaseSpec, Scenario, log_progress

_UNREACHABLE: Final = "198.18.7.99"
_INSTALLED_PATHS: Final = "/opt/raftfs /etc/raftfs /etc/systemd/system/raftfs-node.service"
_EXPOSURE_MAX: Final = 2.0
_TOKEN_PATTERN: Final = "raftfs_[A-Za-z0-9_-]{43}"
_UNITS: Final = {"n1": ["raftfs-node"], "f1": ["raftfs-frontend", "raftfs-s3", "raftfs-webdav", "raftfs-backup"]}

# A Python whose clock is a minute ahead. The machines share one clock, so none can have a wrong one by itself.
_SKEWED: Final = "/usr/local/lib/late"
_INSTALL_SKEWED: Final = f"""mkdir {_SKEWED}
printf 'import time\\nnow = time.time\\ntime.time = lambda: now() + 60\\n' > {_SKEWED}/sitecustomize.py
printf '#!/bin/sh\\nPYTHONPATH={_SKEWED} exec /usr/bin/python3 "$@"\\n' > {_SKEWED}/python3
chmod 755 {_SKEWED}/python3"""


async def invalid_inventories(trial: Scenario) -> None:
    """Invalid inventories are rejected, each with the right reason, before any machine is changed."""
    site = trial.site
    address = site.machine("n1").address
    await site.run("n2", _INSTALL_SKEWED)
    is_synchronized = await site.run("n2", "timedatectl show --property=NTPSynchronized --value")
    wrong: list[tuple[dict[str, Any], str]] = [
        ({"raftfs_id": "n1"}, "have the same id"),
        ({"raftfs_address": address}, "have the same peer"),
        ({"raftfs_id": "not an id"}, "is not a valid node ID"),
        ({"raftfs_address": _UNREACHABLE}, "cannot reach"),
        ({"ansible_python_interpreter": f"{_SKEWED}/python3"}, "s apart"),
        ({"raftfs_python": "/opt/python3"}, "/opt/python3 was not found on n2"),
        ({"raftfs_python": "/usr/bin/python3"}, "but raftfs_wheel needs 3.15 or later"),
        ({"raftfs_wheel": shutil.copy(trial.wheels.first, trial.folder)}, "python.tar.gz is missing"),
        ({"raftfs_data_mount": "/srv"}, "nothing is mounted at /srv"),
        ({"raftfs_data_dir": "/srv/raftfs"}, "/srv/raftfs is not under that mount point"),
        ({"raftfs_node_settings": {"log_levle": "INFO"}}, "did you mean log_level"),
        ({"raftfs_client_sources": ["192.0.2.300"]}, "raftfs_client_sources contains invalid entries: 192.0.2.300"),
    ]
    if is_synchronized.strip() == "no":
        wrong.append(({"raftfs_check_time_sync": True}, "is not synchronized"))
    else:
        log_progress(
            "NOT TRIED: a clock that nobody sets is refused. The machines share this one's, and something sets it"
        )
    few, limited, unwatched, *others = await asyncio.gather(
        site.play("site.yml", must_fail=True, members=site.members[:2]),
        site.play("site.yml", "--limit", "n1", must_fail=True),
        site.play("site.yml", "--check", must_fail=True, hosts={"f1": {"raftfs_prometheus_group": "nobody-here"}}),
        *(site.play("site.yml", must_fail=True, hosts={"n2": values}) for values, _ in wrong),
    )
    checks.expect_rejected(few, "two members", "use an odd number")
    checks.expect_rejected(limited, "a new cluster of one host", "--limit excludes n2, n3")
    checks.expect_rejected(unwatched, "no Prometheus", "the group nobody-here (raftfs_prometheus_group) does not exist")
    for (values, reason), recap in zip(wrong, others, strict=True):
        checks.expect_rejected(recap, str(values), reason)
    await _expect_nothing_installed(trial)


async def dry_run_before_deploy(trial: Scenario) -> None:
    """``--check`` on bare machines reports what would be done, and changes nothing."""
    recap = await trial.site.play("site.yml", "--check")
    if not recap.changed_hosts:
        raise CheckFailed("--check before the first deploy says that nothing would change")
    await _expect_nothing_installed(trial)


async def first_deploy(trial: Scenario) -> None:
    """Deploy the example inventory on bare machines, with workers and an S3 gateway. The clients run from here on."""
    workers_phase.add_gateway_to_example(trial)
    trial.site.variables |= WORKER_VARIABLES
    await trial.site.play_example(trial.example, **APPLY_VARIABLES, **WORKER_VARIABLES)
    async with trial.site.connect() as client:
        if (
            await client.admin.tokens.s3_secret("my_app") != APP_SECRET
            or not (await client.admin.lifecycle.show("/logs")).rules
        ):
            raise CheckFailed("the apply file was not applied")
    await workers_phase.check_workers_and_local_reads(trial)
    await trial.start_traffic()
    await trial.wait_for_writes()


async def deploy_all_groups(trial: Scenario) -> None:
    """Deploy different settings and all remaining groups into the running cluster."""
    await trial.site.play("site.yml")
    await trial.wait_for_writes()
    await upgrade_phases.wait_for_format(trial, FORMAT_VERSION)  # the first format has no S3 keys
    await use_all_interfaces(trial, "first-deploy")
    output = await trial.site.run("f1", f"umount.fuse.raftfs {PROMETHEUS_DIR} 2>&1", check=False)
    if "not mounted" not in output:
        raise CheckFailed(f"umount would ask raftfs what is not saved, and hear {output!r}")


async def second_run(trial: Scenario) -> None:
    """A second run changes nothing, and no run has revealed the secret of the apply file."""
    again = await trial.site.play("site.yml")
    if again.changed_hosts:
        raise CheckFailed(f"the second run changed something: {again.changed_hosts}")
    pattern = f"[{APP_SECRET[0]}]{APP_SECRET[1:]}"  # sudo logs this command, which must not match itself
    search = f"journalctl --no-pager --all | grep '{pattern}'; grep -rlsI -D skip '{pattern}' /etc /home /root /tmp"
    found = await trial.site.run(trial.site.members[0], search, check=False)
    if found or APP_SECRET in again.output:
        raise CheckFailed(f"the secret of the apply file is in {found or 'the output of the playbook'}")


async def dry_run_after_deploy(trial: Scenario) -> None:
    """``--check`` finds nothing to do, reports the restarts for new settings, and rejects what a real run would."""
    before = await checks.invocations(trial.site)
    settings = {"n2": {"raftfs_requests_per_s": 9000}, "f1": {"raftfs_s3_workers": 1, "raftfs_mount_options": ["ro"]}}
    changed, dry_run, renamed = await asyncio.gather(
        trial.site.play("site.yml", "--check", hosts=settings, variables={"raftfs_tls_renew": True}),
        trial.site.play("site.yml", "--check"),
        trial.site.play("site.yml", "--check", variables={"raftfs_cluster_id": "flies"}, must_fail=True),
    )
    checks.expect_rejected(renamed, "another name for the cluster", "belongs to 'files', which cannot be changed")
    if dry_run.changed_hosts:
        raise CheckFailed(f"--check would change something: {dry_run.changed_hosts}")
    for service, hosts in {"node": ["n2"], "frontend": [], "s3": ["f1"], "webdav": [], "mount": ["f1"]}.items():
        if (found := changed.hosts_changed_by(f"raftfs : Check for a pending restart of raftfs-{service}")) != hosts:
            raise CheckFailed(f"--check would restart raftfs-{service} on {found}, instead of {hosts}")
    await checks.expect_restarted(trial.site, before, set())
    await checks.expect_current_certificates(trial.site)
    await use_all_interfaces(trial, "second-run")


async def check_hardening(trial: Scenario) -> None:
    """Only members can reach a peer port, whatever nftables.service does. Every machine can reach a client port, which
    requires a token or a certificate. Every service is sandboxed."""
    site = trial.site
    for word in ("start", "reload", "restart", "stop"):  # Debian's configuration starts with `flush ruleset`
        await site.run("n1", f"systemctl {word} nftables && nft list table inet raftfs")
    await site.run("n1", "nft flush ruleset")
    await site.run("f1", "systemctl stop raftfs-webdav")
    diagnosis = await site.play("doctor.yml", must_fail=True)
    backup_phases.expect_output(diagnosis, "is missing on n1, so the peer port is open to any host")
    backup_phases.expect_output(diagnosis, "raftfs-webdav on f1 is inactive")
    await site.play("site.yml")
    address = site.machine("n1").address
    probes = [("n2", 7411, True), ("f1", 7411, False), ("f1", 7401, True)]
    for host, port, open_to_it in probes:
        dial = f"import socket; socket.create_connection(({address!r}, {port}), 5)"
        output = await site.run(host, f"python3 -c {shlex.quote(dial)} 2>&1 && echo connected", check=False)
        if ("connected" if open_to_it else "ConnectionRefusedError") not in output:
            raise CheckFailed(f"{host} dialled port {port} of n1: {output}")
    whoami = f"RAFTFS_CA={PROMETHEUS_DIR}/raftfs-ca.crt raftfs %s token whoami --endpoint https://{address}:7401 2>&1"
    for token, expected in (
        ("", "authentication required"),
        (f"--token @{PROMETHEUS_DIR}/raftfs.token", "prometheus: "),
    ):
        if expected not in (output := await site.run("f1", whoami % token, check=False)):
            raise CheckFailed(f"f1 asked n1 as whom it is known: {output}")
    search = (
        f"grep -rlE --exclude=s3.token --exclude=webdav.token {shlex.quote(_TOKEN_PATTERN)} /etc /run /var/lib/raftfs"
    )
    for host in (*site.members, *site.frontends):
        if found := await site.run(host, search, check=False):
            raise CheckFailed(f"a token lies on {host}: {found}")
    as_webdav = "setpriv --reuid raftfs --regid raftfs --groups raftfs-webdav test -r /etc/raftfs/tls"
    await site.run("f1", f"{as_webdav}/webdav.key && ! {as_webdav}/frontend.key && ! {as_webdav}/s3.token")
    for host, units in _UNITS.items():
        await site.run(host, f"systemd-analyze security --threshold={_EXPOSURE_MAX * 10:g} {' '.join(units)}")


async def rotate_certificates(trial: Scenario) -> None:
    """Replace the CA and all certificates while the clients keep running and a mount stays mounted. Afterward, the old
    CA is no longer trusted."""
    trust = trial.site.trust
    before = (trust.folder / "ca.crt").read_text()
    mount = "systemctl show --property=MainPID raftfs-mount && cat /mnt/raftfs/first-deploy/file"
    shown = await trial.site.run("f1", mount)
    with checks.following_ca_changes(trial):
        await trial.site.play("rotate_certs.yml", variables={"raftfs_tls_new_ca": True})
    if (trust.folder / "ca.crt").read_text() == before:
        raise CheckFailed("the CA is still the old one")
    if (now := await trial.site.run("f1", mount)) != shown:
        raise CheckFailed(f"the mount was\n{shown}and is\n{now}")
    await trial.wait_for_writes()


async def doctor(trial: Scenario) -> None:
    """The doctor finds no problems except with the disk that all machines share. If that disk is busy or nearly full,
    the playbook must report it."""
    async with trial.site.connect() as client:
        findings = (await diagnose(client)).findings
    if wrong := [finding for finding in findings if finding.about not in ("disk", "fsync")]:
        raise CheckFailed(f"the doctor found {wrong}")
    await trial.site.play("doctor.yml", must_fail=bool(findings))


async def _expect_nothing_installed(trial: Scenario) -> None:
    site = trial.site
    for name in (*site.members, *site.frontends):
        if found := await site.run(name, f"ls -d {_INSTALLED_PATHS} 2>/dev/null; getent passwd raftfs", check=False):
            raise CheckFailed(f"{name} was touched: {found}")


REQUIRED_STEPS: Final = ("deploy", "full")
STEPS: Final = (
    PhaseSpec("mistakes", "mistakes in the inventory", invalid_inventories),
    PhaseSpec("check-bare", "--check on bare machines", dry_run_before_deploy),
    PhaseSpec("deploy", "first deploy, of the example inventory", first_deploy),
    PhaseSpec("full", "all groups, into the cluster that serves", deploy_all_groups),
    PhaseSpec("again", "second run", second_run),
    PhaseSpec("check", "--check on machines that serve", dry_run_after_deploy),
    PhaseSpec("defences", "firewall, tokens and sandbox", check_hardening),
    PhaseSpec("python", "the shipped Python, and a host's own", python_phase.shipped_and_own_python),
    PhaseSpec("stolen", "stolen credentials, revoked and replaced", secrets_phases.stolen_credentials),
    PhaseSpec("colleague", "a second controller, with the collection", secrets_phases.second_controller),
    PhaseSpec("secrets", "lost secrets, and a stale copy", secrets_phases.lost_secrets),
    PhaseSpec("expired", "expired certificates", secrets_phases.expired_certificates, has_outage=True),
    PhaseSpec(
        "addresses",
        "another cluster, with host names and NAT",
        addresses_phase.advertised_addresses,
        is_concurrent=True,
        is_standalone=True,
    ),
    PhaseSpec("dead", "maintenance while a machine is dead", maintenance_phases.dead_machine),
    PhaseSpec("rollback", "a setting with which no node starts", maintenance_phases.wrong_setting),
    PhaseSpec("reboot", "rolling reboot", maintenance_phases.rolling_reboot),
    PhaseSpec("killed", "playbooks that are killed, and repeated", killed_phase.killed_playbooks),
    PhaseSpec(
        "previous",
        "another cluster, from the playbooks of the previous release",
        previous_release_phase.upgrade_from_previous_release,
        is_concurrent=True,
        is_standalone=True,
    ),
    PhaseSpec("sign-in", "single sign-on, added and removed", sign_in_phase.single_sign_on),
    PhaseSpec("backup", "backups, by the timer and now, and a rehearsal", backup_phases.back_up),
    PhaseSpec("off-site", "an off-site step that fails, and then succeeds", off_site_phase.copy_off_site, ("backup",)),
    PhaseSpec(
        "second",
        "second cluster, from the backup",
        backup_phases.restore_to_new_cluster,
        ("backup",),
        is_concurrent=True,
    ),
    PhaseSpec(
        "recover",
        "second cluster: quorum lost, and recovered",
        backup_phases.recover,
        ("backup", "second"),
        is_concurrent=True,
    ),
    PhaseSpec("broken", "upgrade to a release that does not start", upgrade_phases.broken_upgrade),
    PhaseSpec("upgrade", "rolling upgrade", upgrade_phases.upgrade),
    PhaseSpec("paths", "paths from the backup, into the cluster that serves", backup_phases.restore_paths, ("backup",)),
    PhaseSpec("late", "a disk that comes late", membership_phases.late_disk),
    PhaseSpec("power", "power off of the leader's machine", membership_phases.power_off),
    PhaseSpec("replace", "replacement of a machine", membership_phases.replace_machine),
    PhaseSpec("move", "a member at another address, and back", membership_phases.move_member),
    PhaseSpec(
        "witness",
        "another cluster, of two data nodes and a witness",
        witness_phase.outage_and_replacement,
        is_concurrent=True,
        is_standalone=True,
    ),
    PhaseSpec("grow", "from three members to five, and back", membership_phases.grow_and_shrink),
    PhaseSpec(
        "life", "another cluster, large files on three machines", placement_phase.cluster_lifecycle, is_concurrent=True
    ),
    PhaseSpec(
        "sites",
        "two other clusters: one follows, takes over, and gives back",
        standby_phase.failover_and_failback,
        is_concurrent=True,
    ),
    PhaseSpec("rotate", "rotation of all certificates, with a new CA", rotate_certificates),
    PhaseSpec("doctor", "doctor", doctor, ("backup",)),
)


def select_steps(names: Sequence[str]) -> list[PhaseSpec]:
    """Return the named phases and their prerequisites in order, or all phases if no names are given."""
    if not names:
        return list(STEPS)
    known = {step.name: step for step in STEPS}
    selected = {word for name in names for word in (name, *known[name].needs)}
    if not all(name == "deploy" or known[name].is_standalone for name in names):
        selected.update(REQUIRED_STEPS)
    return [step for step in STEPS if step.name in selected]
