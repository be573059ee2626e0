"""An Ansible module that installs a host's certificates, keys and tokens, and has the units ``reload`` load them.
The action raftfs_secrets calls it. In check mode, a file that the controller has yet to create has no content."""

from __future__ import annotations

import grp
import os
import stat
from pathlib import Path
from typing import Any

from ansible.module_utils.basic import AnsibleModule


def main() -> None:
    file_options = {"name": {}, "content": {"no_log": True}, "mode": {"type": "int"}, "group": {}}
    module = AnsibleModule(
        argument_spec={
            "directory": {"type": "path", "required": True},
            "files": {"type": "list", "elements": "dict", "required": True, "options": file_options},
            "reload": {"type": "list", "elements": "str", "required": True},
        },
        supports_check_mode=True,
    )
    directory = Path(module.params["directory"])
    files = {directory / file["name"]: file for file in module.params["files"]}
    outdated = {path: file for path, file in files.items() if not _is_current(path, file)}
    if outdated and not module.check_mode:
        os.umask(0o022)
        directory.mkdir(parents=True, exist_ok=True)
        # All are written before the first is renamed, so that a full disk does not separate a key from its certificate.
        staged = {path: _stage(module, path, file) for path, file in outdated.items()}
        for path, temporary in staged.items():
            temporary.replace(path)
        module.run_command(["sync", str(directory)], check_rc=True)
        for unit in module.params["reload"]:
            # A server that misses this notices the files by itself, a few seconds later.
            if module.run_command(["systemctl", "is-active", unit])[0] == 0:
                module.run_command(["systemctl", "reload", unit])
    paths = [str(path) for path in outdated]
    module.exit_json(changed=bool(paths), paths=paths, diff={"prepared": "\n".join(paths)})


def _is_current(path: Path, file: dict[str, Any]) -> bool:
    try:
        found = path.stat()
        group = grp.getgrnam(file["group"]).gr_gid
    except (FileNotFoundError, KeyError):
        return False
    has_permissions = (found.st_uid, found.st_gid, stat.S_IMODE(found.st_mode)) == (0, group, file["mode"])
    return has_permissions and path.read_bytes().decode(errors="replace") == file["content"]


def _stage(module: AnsibleModule, path: Path, file: dict[str, Any]) -> Path:
    module.run_command([module.get_bin_path("groupadd", True), "--force", "--system", file["group"]], check_rc=True)
    temporary = path.with_name(f".{path.name}.new")
    temporary.touch(0o600)
    with temporary.open("wb") as stream:
        os.fchown(stream.fileno(), 0, grp.getgrnam(file["group"]).gr_gid)
        os.fchmod(stream.fileno(), file["mode"])
        stream.write(file["content"].encode())
        stream.flush()
        os.fsync(stream.fileno())
    return temporary


if __name__ == "__main__":
    main()
