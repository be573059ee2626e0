"""The phases of the Kubernetes test, in order. Each starts and ends with a healthy cluster."""

from collections.abc import Sequence
from typing import Final

from tests.deploy.scenario.runner import PhaseSpec
from tests.kubernetes.phases import (
    backup,
    customized_installation,
    drain,
    enlargement,
    existing_data,
    failures,
    gitops,
    installation,
    interrupted_provisioning,
    previous_release,
    provisioning,
    scaling,
    tenants,
    upgrade,
    volume_mounts,
    volume_permissions,
    witness,
    wrong_value,
)

_INSTALL: Final = PhaseSpec("install", "installation, up to an S3 upload", installation.install)
_MEMBERS: Final = (
    PhaseSpec("services", "frontend, S3 and WebDAV", installation.check_services),
    PhaseSpec("hardening", "no root, read-only root file system", installation.check_hardening, ("services",)),
    PhaseSpec("leader", "killed leader", failures.kill_leader),
    PhaseSpec("emptied", "emptied volume", failures.empty_volume),
    PhaseSpec("rollback", "rolled-back volume", failures.roll_back_volume, has_outage=True),
    PhaseSpec("all-emptied", "two and three emptied volumes", failures.empty_all_volumes, has_outage=True),
    PhaseSpec("grow", "from three members to five", scaling.grow),
    PhaseSpec("shrink", "back to three, rejected at first", scaling.shrink, ("grow",)),
    PhaseSpec("enlarge", "larger volumes without a restart", enlargement.enlarge),
    PhaseSpec("witness", "two data members and a witness", witness.witness),
    PhaseSpec("reinstall", "reinstallation on the same volumes", installation.reinstall, has_outage=True),
    PhaseSpec("customized", "packaged copy, other names and user", customized_installation.customized_installation),
    PhaseSpec("degraded", "upgrade while a member is down, rejected", upgrade.reject_upgrade),
    PhaseSpec(
        "wrong-value", "wrong configuration, with and without the check", wrong_value.wrong_value, has_outage=True
    ),
    PhaseSpec("gitops", "Argo CD's order: first sync, second sync, rotation", gitops.sync_and_rotate),
)
_VOLUMES: Final = (
    PhaseSpec("shared-volume", "pods append and lock during failures", volume_mounts.shared_volume),
    PhaseSpec("no-quorum", "pod deleted without a quorum", volume_mounts.deletion_without_quorum, has_outage=True),
    PhaseSpec("permissions", "volumes: fsGroup and df", volume_permissions.volume_permissions),
    PhaseSpec("existing", "an existing bucket as a volume", existing_data.existing_bucket),
    PhaseSpec("upgrade", "rolling upgrade", upgrade.upgrade),
    PhaseSpec("provision", "volumes: quota, expansion, deletion, restore", provisioning.provisioning),
    PhaseSpec("tenants", "volumes: limits, and a move between namespaces", tenants.tenants),
    PhaseSpec("interrupted", "provisioner stopped at each write", interrupted_provisioning.interrupted_provisioning),
    PhaseSpec("backup", "scheduled and off-site backup, restored twice", backup.back_up_and_restore),
    PhaseSpec("drain", "a second node is drained", drain.drain),
)
_PREVIOUS: Final = PhaseSpec("previous", "upgrade from the last release", previous_release.upgrade_previous_release)
PHASES: Final = (_INSTALL, *_MEMBERS, *_VOLUMES, _PREVIOUS)


def select(names: Sequence[str]) -> list[list[PhaseSpec]]:
    """Return the named phases and their prerequisites, or all phases if no names are given. Each list of phases starts
    with an installation, and needs a Kubernetes of its own."""
    named = [phase for phase in PHASES if not names or phase.name in names]
    needed = {name for phase in named for name in (phase.name, *phase.needs)}
    groups = []
    for group in (_MEMBERS, _VOLUMES):
        if selected := [phase for phase in group if phase.name in needed]:
            groups.append([_INSTALL, *selected])
    if _INSTALL.name in needed and not groups:
        groups.append([_INSTALL])
    if _PREVIOUS.name in needed:
        groups.append([_PREVIOUS])
    return groups
