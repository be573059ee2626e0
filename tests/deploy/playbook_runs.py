"""Lists the playbooks, and starts them on this machine."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from tests.support.host_resources import skip_unsupported
from tests.support.repository import ROOT

DEPLOY = ROOT / "deploy"
PLAYBOOKS = sorted(path.name for path in DEPLOY.glob("*.yml") if path.name != "galaxy.yml")


def start_playbook(folder: Path, playbook: str, *options: str) -> subprocess.Popen[str]:
    """Start a playbook from another directory, without an Ansible configuration."""
    bin_dir = Path(sys.executable).parent
    program = shutil.which("ansible-playbook", path=f"{bin_dir}:{os.environ['PATH']}")
    if program is None:
        skip_unsupported("what the playbooks refuse; ansible-playbook is not here")
    own = {name: value for name, value in os.environ.items() if not name.startswith("ANSIBLE_")}
    return subprocess.Popen(
        [program, "--inventory", "hosts.yml", str(DEPLOY / playbook), *options],
        cwd=folder,
        env=own | {"ANSIBLE_HOME": str(folder / "ansible"), "ANSIBLE_NOCOLOR": "1"},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
