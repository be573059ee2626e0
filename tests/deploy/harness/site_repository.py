"""A second controller: a site's own repository, which imports the playbooks from the installed collection."""

import os
import subprocess
from pathlib import Path
from typing import Final

from tests.deploy.harness.controller import ANSIBLE_BIN, DEPLOY

_CONFIG: Final = """\
[defaults]
collections_path = collections
vault_password_file = vault-password
strategy = free
private_role_vars = True
inject_facts_as_vars = False
forks = 2
internal_poll_interval = 0.02

[privilege_escalation]
# The test runs as root, for whom Ansible would otherwise skip sudo on the controller.
become_allow_same_user = True
"""
_SUDO: Final = "#!/bin/sh\necho 'a task ran sudo on the controller' >&2\nexit 1\n"
_COMMAND_S_MAX: Final = 300.0


class SiteRepository:
    """Has its own ``ansible.cfg``, a vault password, and a playbook for each of the collection's."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.inventory = folder / "inventories/ours"
        (self.inventory / "group_vars").mkdir(parents=True)
        (folder / "ansible.cfg").write_text(_CONFIG)
        (folder / "vault-password").write_text("the site's password\n")
        (folder / "bin").mkdir()
        (folder / "bin/sudo").write_text(_SUDO)
        (folder / "bin/sudo").chmod(0o755)
        for playbook in DEPLOY.glob("playbooks/*.yml"):
            (folder / playbook.name).write_text(f"- import_playbook: raftfs.cluster.{playbook.stem}\n")

    def build_archive(self, source: Path = DEPLOY) -> Path:
        self.run("ansible-galaxy", "collection", "build", str(source))
        (archive,) = self.folder.glob("raftfs-cluster-*.tar.gz")
        return archive

    def install(self, source: Path | str) -> None:
        self.run("ansible-galaxy", "collection", "install", "--offline", "--no-deps", str(source))

    def run(self, program: str, *arguments: str) -> str:
        """Run one of Ansible's programs, which must succeed, and return its output."""
        own = {name: value for name, value in os.environ.items() if not name.startswith("ANSIBLE_")}
        done = subprocess.run(
            [ANSIBLE_BIN / program, *arguments],
            cwd=self.folder,
            env=own | {"ANSIBLE_HOME": str(self.folder / "ansible"), "LC_ALL": "C.UTF-8"},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=_COMMAND_S_MAX,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout + done.stderr
