"""Runs the raftfs command of a wheel on the controller, as the hosts may not have that release yet.

A task that is delegated to localhost would inherit the inventory's ``ansible_become``, connection and interpreter.

Arguments: ``wheel``, ``arguments``, and optionally ``stdin``, ``environment`` and ``files``: the files that the
arguments name, which may be encrypted with Ansible Vault. The caller judges ``rc``, ``stdout`` and ``stderr``.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from ansible.errors import AnsibleActionFail
from ansible.plugins.action import ActionBase

PYTHON_MIN = (3, 15)


def _find_python(command: str) -> str:
    """Return an interpreter that can run raftfs. Ansible's own may be too old, or lack libraries."""
    is_new_enough = sys.version_info >= PYTHON_MIN
    if is_new_enough and find_spec("raftfs") is not None:
        return sys.executable
    if program := shutil.which(os.path.expanduser(command)):
        python = Path(program).resolve().with_name("python3")
        probe = [python, "-c", f"import sys; sys.exit(sys.version_info < {PYTHON_MIN})"]
        if python.exists() and subprocess.run(probe, check=False).returncode == 0:
            return str(python)
    if is_new_enough:
        return sys.executable
    raise AnsibleActionFail(
        f"The controller needs the raftfs command on Python {PYTHON_MIN[0]}.{PYTHON_MIN[1]} or later. Install raftfs "
        "in a virtual environment of that Python, and activate it or set raftfs_tls_command."
    )


class ActionModule(ActionBase):
    _requires_connection = False

    def run(self, tmp: None = None, task_vars: dict[str, Any] | None = None) -> dict[str, Any]:
        super().run(tmp, task_vars)
        given = self._task.args
        # The administrator's own settings may be those of another cluster.
        environment = {name: value for name, value in os.environ.items() if not name.startswith("RAFTFS_")}
        environment |= {name: str(value) for name, value in given.get("environment", {}).items()}
        environment["PYTHONPATH"] = self._loader.path_dwim(given["wheel"])
        arguments = [str(argument) for argument in given["arguments"]]
        python = _find_python(self._templar.template((task_vars or {}).get("raftfs_tls_command", "raftfs")))
        try:
            for file in filter(os.path.isfile, given.get("files", [])):
                decrypted = self._loader.get_real_file(file)
                arguments = [word.replace(file, decrypted) if word.endswith(file) else word for word in arguments]
            done = subprocess.run(
                [python, "-P", "-m", "raftfs_cli", *arguments],
                input=str(given.get("stdin", "")),
                env=environment,
                capture_output=True,
                encoding="utf-8",
                check=False,
            )
        finally:
            self._loader.cleanup_all_tmp_files()
        return {"changed": False, "failed": False, "rc": done.returncode, "stdout": done.stdout, "stderr": done.stderr}
