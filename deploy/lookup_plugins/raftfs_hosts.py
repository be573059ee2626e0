"""The first play of each playbook takes its hosts from here. Ansible asks before it does anything else, whatever
--limit and ansible.cfg say, so this refuses what would otherwise end with exit code 0 and nothing done."""

from __future__ import annotations

import difflib
import fcntl
import os
import re
from collections.abc import Mapping, Sequence
from typing import Any

from ansible import context
from ansible.errors import AnsibleError
from ansible.plugins.lookup import LookupBase
from ansible.release import __version__
from ansible.utils.display import Display

DOCUMENTATION = r"""
name: raftfs_hosts
author: raftfs
short_description: All hosts that the playbooks are about
description:
  - Returns a host pattern of the groups that the inventory has.
  - Refuses versions of Ansible that the playbooks do not work with, files of an inventory that cannot be read, and
    groups that are missing or misspelled.
options:
  alone:
    description: Wait until no other playbook is at work with this inventory, and let others wait until this one ends.
    type: bool
    default: true
  whole:
    description: Refuse --limit, because the playbook is about the cluster as a whole.
    type: bool
    default: false
"""

EXAMPLES = r"""
- hosts: "{{ lookup('raftfs_hosts', alone=false) }}"
"""

RETURN = r"""
_raw:
  description: The pattern.
  type: str
"""

# As in pyproject.toml and docs/operations/first-cluster.md. Debian 12 has the oldest one; older ones were not tried.
OLDEST, NEWEST = (2, 14), (2, 22)
GROUPS = (
    "raftfs_nodes",
    "raftfs_frontends",
    "raftfs_s3",
    "raftfs_webdav",
    "raftfs_clients",
    "raftfs_backups",
    "raftfs_replicators",
    "raftfs_prometheus",
)
ALIKE = 0.8
TOKEN = re.compile(r"raftfs_[A-Za-z0-9_-]{43}")

_kept: dict[str, int] = {}
"""Locked files that make other runs with the same inventory wait, until this process ends."""


class LookupModule(LookupBase):
    def run(self, terms: list[str], variables: dict[str, Any], **kwargs: Any) -> list[str]:
        self.set_options(var_options=variables, direct=kwargs)
        check_version(__version__)
        given = context.CLIARGS
        if given.get("syntax"):  # whose inventory is none
            return ["all"]
        sources = [source for source in given.get("inventory") or [] if "," not in source]
        files = [file for source in sources for file in files_of(source)]
        for file in files:
            if file.endswith((".yml", ".yaml", ".json")):
                self._read(file)
        if problems := group_problems(variables["groups"], sources):
            raise AnsibleError("\n".join(problems))
        if any(TOKEN.fullmatch(host) for host in variables["groups"]["all"]):
            Display().warning(
                "Ansible has read a raftfs token as a host name, so a play for all hosts would reveal it. Rename the "
                "inventory's directory pki to .pki, which Ansible ignores and the playbooks find."
            )
        if given.get("subset") and self.get_option("whole"):
            raise AnsibleError("This playbook operates on the whole cluster. Run it without --limit.")
        looks_only = any(given.get(word) for word in ("check", "listhosts", "listtasks", "listtags"))
        if self.get_option("alone") and not looks_only:
            for path in sorted({*sources, *files}):
                keep(os.path.realpath(path))
        return [":".join(name for name in GROUPS if variables["groups"].get(name))]

    def _read(self, file: str) -> None:
        try:
            self._loader.load_from_file(file)
        except AnsibleError as error:
            raise AnsibleError(f"The inventory {file} cannot be read: {error}") from error


def check_version(version: str) -> None:
    found = tuple(int(part) for part in version.split(".")[:2])
    if not OLDEST <= found <= NEWEST:
        wanted = " to ".join(".".join(map(str, each)) for each in (OLDEST, NEWEST))
        raise AnsibleError(
            f"The playbooks require ansible-core {wanted}, but this is {version}. Run: "
            f'pip install "ansible-core>={OLDEST[0]}.{OLDEST[1]},<{NEWEST[0]}.{NEWEST[1] + 1}"'
        )


def files_of(source: str) -> list[str]:
    """Those that Ansible reads as an inventory: hidden ones and copies of editors are none."""
    if not os.path.exists(source):
        raise AnsibleError(f"The inventory {source} does not exist")
    if not os.path.isdir(source):
        return [source]
    names = [name for name in sorted(os.listdir(source)) if not name.startswith(".") and not name.endswith("~")]
    return [path for name in names if os.path.isfile(path := os.path.join(source, name))]


def group_problems(groups: Mapping[str, Sequence[str]], sources: Sequence[str]) -> list[str]:
    """The faults in the names of groups, in words."""
    problems = []
    known = {host for name in GROUPS for host in groups.get(name, [])}
    own = [name for name in groups if name not in (*GROUPS, "all", "ungrouped") and not name.startswith("raftfs_now_")]
    for name in own:
        plain = name.lower().replace("-", "_")
        if alike := difflib.get_close_matches(plain, GROUPS, 1, ALIKE):
            problems.append(f"The inventory has an unknown group {name}: did you mean {alike[0]}?")
        elif plain.startswith("raftfs_") and (lost := [host for host in groups[name] if host not in known]):
            problems.append(
                f"The inventory has an unknown group {name}. Add its hosts ({', '.join(lost)}) to one of "
                f"{', '.join(GROUPS)}"
            )
    if not groups.get("raftfs_nodes"):
        found = ", ".join(own) or "none"
        problems.append(
            f"The inventory ({', '.join(sources) or 'none given; specify one with -i'}) has no hosts in the group "
            f"raftfs_nodes, which must list the members of the cluster. Other groups: {found}"
        )
    return problems


def keep(path: str) -> None:
    """Wait until no other run keeps the file or folder, and keep it."""
    if path in _kept:
        return
    fd = os.open(path, os.O_RDONLY)
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        Display().warning(f"Another playbook is using {path}. Waiting for it to finish.")
        fcntl.flock(fd, fcntl.LOCK_EX)
    except OSError as error:  # some network file systems have no locks
        Display().warning(f"Cannot lock {path}, so concurrent playbook runs are not prevented: {error.strerror}")
    _kept[path] = fd
