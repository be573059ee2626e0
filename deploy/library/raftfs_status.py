"""An Ansible module that returns the cluster's ``status`` as this host sees it, or {} and an ``error``.

A playbook restarts all members at once if there is no quorum, so an election or one isolated member must not look like
that: every one of ``urls`` is asked, for at least ``patience_s``. ``is_known`` is false if the command itself failed.
"""

from __future__ import annotations

import json
import os
import time

from ansible.module_utils.basic import AnsibleModule

_UNAVAILABLE_EXIT = 5
_REQUEST_S_MAX = 5
_PAUSE_S = 2


def main() -> None:
    module = AnsibleModule(
        argument_spec={
            "command": {"type": "path", "required": True},
            "urls": {"type": "list", "elements": "str", "required": True},
            "patience_s": {"type": "float", "default": 0},
        },
        supports_check_mode=True,
    )
    given = module.params
    result = {"changed": False, "status": {}, "error": "", "is_known": False}
    if not os.path.exists(given["command"]):
        module.exit_json(**result | {"error": "raftfs is not installed"})
    command = [given["command"], "cluster", "status", "--json", f"--timeout={_REQUEST_S_MAX}"]
    end_s = time.monotonic() + given["patience_s"]
    while True:
        is_last_round = time.monotonic() >= end_s
        for url in given["urls"]:
            code, output, result["error"] = module.run_command([*command, f"--endpoint={url}"])
            result["is_known"] |= code in (0, _UNAVAILABLE_EXIT)
            if code == 0:
                result["status"] = json.loads(output)
                if result["status"]["quorum"]:
                    module.exit_json(**result)
        if is_last_round:
            module.exit_json(**result)
        time.sleep(_PAUSE_S)


if __name__ == "__main__":
    main()
