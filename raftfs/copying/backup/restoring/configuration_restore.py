"""Writes the configuration of a complete restore, and describes what it has revived, paused or left out."""

import shlex
from collections import defaultdict

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.common import paths
from raftfs.common.wording import plural
from raftfs.copying.backup.archive.contents import BackupContents
from raftfs.copying.backup.restoring.job import RestoreJob
from raftfs.copying.portable.configuration import ACCESS_SECTIONS, NOUNS
from raftfs.copying.portable.configuration_writer import write_configuration
from raftfs.copying.portable.omissions import Omissions
from raftfs.models.configuration import Configuration


async def restore_configuration(job: RestoreJob, wanted: Configuration, *, replace: bool = False) -> None:
    """Write the records that the cluster lacks, and name those that grant access in the notes. Without ``replace``,
    those that it has stay, because its own gateways and monitoring may be using them."""
    labels = defaultdict[str, list[str]](list)
    for change in await write_configuration(job.client, wanted, job.omissions, replace=replace):
        if change.section in ACCESS_SECTIONS:
            labels[change.section].append(change.label)
    for section, names in labels.items():
        job.notes.append(
            f"restored {plural(len(names), NOUNS[section])} ({_list_some(names)}): revoke again any that were revoked "
            "after the backup"
        )


async def describe_paused_rules(client: AsyncClient, top: str) -> list[str]:
    paused = [one.path for one in await client.admin.lifecycle.list() if one.paused and paths.is_inside(one.path, top)]
    if not paused:
        return []
    command = "raftfs lifecycle resume" if top == paths.ROOT else f"raftfs lifecycle resume {shlex.quote(top)}"
    return [
        f"the lifecycle rules of {plural(len(paused), 'directory', 'directories')} ({_list_some(paused)}) are paused: "
        f"review them with `raftfs lifecycle list`, then run `{command}`"
    ]


def omit_secrets(contents: BackupContents, reason: str, omissions: Omissions) -> None:
    """Report the encrypted records, except the bindings if the backup also has those in clear text."""
    for section, count in (contents.secrets.counts if contents.secrets else {}).items():
        if getattr(contents.configuration, section, None) is None:
            omissions.add(NOUNS.get(section, section), reason, count=count)


def _list_some(names: list[str]) -> str:
    shown = ", ".join(names[: limits.BACKUP_LINES_MAX])
    return f"{shown}, ..." if len(names) > limits.BACKUP_LINES_MAX else shown
