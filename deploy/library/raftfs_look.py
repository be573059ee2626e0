"""An Ansible module that looks at a machine, and from it at the others: all that a playbook has to know before it
touches anything, in one go."""

from __future__ import annotations

import json
import os
import platform
import shutil
import socket
import time

from ansible.module_utils.basic import AnsibleModule

DOCUMENTATION = r"""
module: raftfs_look
short_description: Look at a machine, and from it at the others
description:
  - Connects to TCP addresses. One that refuses the connection counts as reachable, because its machine answered.
  - Changes nothing, so it does the same in check mode.
options:
  addresses:
    description: What to connect to.
    type: list
    elements: dict
    required: true
    suboptions:
      host:
        description: Name or IP address.
        type: str
        required: true
      port:
        description: TCP port.
        type: int
        required: true
  timeout_s:
    description: How long to wait for each address, in seconds.
    type: float
    default: 5
  root:
    description: Where the releases of raftfs lie.
    type: path
    required: true
  release:
    description: The version that is wanted.
    type: str
    required: true
  wheel:
    description: SHA-256 of its wheel. Another wheel of a version that is there gets a folder of its own.
    type: str
    required: true
  python:
    description: The Python of the virtual environments.
    type: path
    required: true
  config:
    description: The configuration of a node.
    type: path
    required: true
  data_dir:
    description: Where a node's data lie.
    type: path
    required: true
author:
  - raftfs
"""

EXAMPLES = r"""
- name: See whether the peers answer, and what is here
  raftfs_look:
    root: /opt/raftfs
    release: 0.4.1
    wheel: 5f0c1b0e
    python: /usr/bin/python3
    config: /etc/raftfs/node.toml
    data_dir: /var/lib/raftfs
    addresses:
      - host: 192.0.2.12
        port: 7411
"""

RETURN = r"""
silent:
  description: For each address that does not answer, what happened.
  type: list
  elements: str
  returned: always
refused:
  description: The addresses at which nothing listens.
  type: list
  elements: str
  returned: always
time_s:
  description: This machine's clock, in seconds since the epoch.
  type: float
  returned: always
system:
  description: Name and version of the operating system.
  type: str
  returned: always
is_debian:
  description: Whether it is Debian, or made from it.
  type: bool
  returned: always
has_systemd:
  description: Whether systemd runs it.
  type: bool
  returned: always
python:
  description: Version of the Python that runs this.
  type: str
  returned: always
has_python:
  description: Whether the Python of the virtual environments is there.
  type: bool
  returned: always
release:
  description: Folder of the release in use; empty if there is none.
  type: str
  returned: always
folder:
  description: Name of the folder of the wanted release.
  type: str
  returned: always
is_made:
  description: Whether that release is there, and whole.
  type: bool
  returned: always
identity:
  description: Whose the data are, as node.json says; empty if there are none.
  type: dict
  returned: always
configured:
  description: The present configuration of the node; empty if there is none.
  type: dict
  returned: always
data:
  description: What is in the data directory.
  type: list
  elements: str
  returned: always
disk_bytes:
  description: Size of the file system that holds the data directory, or that will hold it.
  type: int
  returned: always
"""

_REFUSED = "refused"


def main() -> None:
    module = AnsibleModule(
        argument_spec={
            "addresses": {
                "type": "list",
                "elements": "dict",
                "required": True,
                "options": {"host": {"type": "str", "required": True}, "port": {"type": "int", "required": True}},
            },
            "timeout_s": {"type": "float", "default": 5.0},
            "root": {"type": "path", "required": True},
            "release": {"type": "str", "required": True},
            "wheel": {"type": "str", "required": True},
            "python": {"type": "path", "required": True},
            "config": {"type": "path", "required": True},
            "data_dir": {"type": "path", "required": True},
        },
        supports_check_mode=True,
    )
    given = module.params
    now = time.time()
    found = {
        f"{one['host']}:{one['port']}": _trouble(one["host"], one["port"], given["timeout_s"])
        for one in given["addresses"]
    }
    current = os.path.join(given["root"], "current")
    configured = _configured(given["config"])
    folder, is_made = _release(os.path.join(given["root"], "releases"), given["release"], given["wheel"])
    module.exit_json(
        changed=False,
        time_s=now,
        silent=[f"{address}: {trouble}" for address, trouble in found.items() if trouble not in (None, _REFUSED)],
        refused=[address for address, trouble in found.items() if trouble == _REFUSED],
        has_systemd=os.path.isdir("/run/systemd/system"),
        python=platform.python_version(),
        release=os.readlink(current) if os.path.islink(current) else "",
        has_python=os.access(given["python"], os.X_OK),
        folder=folder,
        is_made=is_made,
        configured=configured,
        identity=json.loads(_text(os.path.join(configured.get("data_dir", given["data_dir"]), "node.json")) or "{}"),
        data=sorted(os.listdir(given["data_dir"])) if os.path.isdir(given["data_dir"]) else [],
        disk_bytes=_disk_bytes(given["data_dir"]),
        **_system(),
    )


def _disk_bytes(path: str) -> int:
    while not os.path.exists(path):
        path = os.path.dirname(os.path.abspath(path))
    return shutil.disk_usage(path).total


def _release(releases: str, version: str, wheel: str) -> tuple[str, bool]:
    """The name of a release's folder, and whether it is there. The first wheel of a version has the version's name."""
    own = f"{version}-{wheel[:8]}"
    marks = {name: _text(os.path.join(releases, name, "wheel.sha256")).strip() for name in (own, version)}
    for name, mark in marks.items():
        if mark == wheel:
            return name, True
    return (own if marks[version] else version), False


def _configured(path: str) -> dict[str, object]:
    try:
        import tomllib
    except ImportError:  # a Python that is too old for raftfs
        return {}
    found = tomllib.loads(_text(path))
    return {key: found[key] for key in ("id", "cluster_id", "data_dir", "insecure") if key in found}


def _text(path: str) -> str:
    try:
        with open(path) as file:
            return file.read()
    except FileNotFoundError:
        return ""


def _system() -> dict[str, object]:
    try:
        said = platform.freedesktop_os_release()
    except (OSError, AttributeError):  # a Python that is too old for it is too old for raftfs
        return {"system": platform.system(), "is_debian": False}
    family = [said["ID"], *said.get("ID_LIKE", "").split()]
    return {"system": said["PRETTY_NAME"], "is_debian": "debian" in family}


def _trouble(host: str, port: int, timeout_s: float) -> str | None:
    try:
        with socket.create_connection((host, port), timeout_s):
            return None
    except ConnectionRefusedError:
        return _REFUSED
    except OSError as error:
        return f"{error.strerror or error or 'timed out'}"


if __name__ == "__main__":
    main()
