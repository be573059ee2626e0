"""An Ansible module that registers the credentials of the deployment's services with the cluster.

``grants`` has the permissions of each name. A name with a secret in ``tokens`` is a token, which replaces a different
one of that name. The others are certificates.
"""

from __future__ import annotations

import json

from ansible.module_utils.basic import AnsibleModule

_REJECTED_EXIT = 7


def main() -> None:
    module = AnsibleModule(
        argument_spec={
            "command": {"type": "path", "required": True},
            "grants": {"type": "dict", "required": True},
            "tokens": {"type": "dict", "required": True, "no_log": True},
        },
        supports_check_mode=True,
    )
    command = [module.params["command"], "token"]
    _, listed, _ = module.run_command([*command, "list", "--json"], check_rc=True)
    known = {entry["name"] for entry in json.loads(listed)}
    registered = []
    for name, grants in module.params["grants"].items():
        token = module.params["tokens"].get(name)
        if name in known and (token is None or _is_accepted(module, token)):
            continue
        registered.append(name)
        options = ["--certificate"] if token is None else ["--file", "/dev/stdin"]
        if name in known:
            options.append("--replace")
        if not module.check_mode:
            module.run_command([*command, "create", name, *grants, *options], data=token, check_rc=True)
    module.exit_json(changed=bool(registered), diff={"prepared": "\n".join(registered)})


def _is_accepted(module: AnsibleModule, token: str) -> bool:
    command = [module.params["command"], "token", "whoami"]
    code, _, error = module.run_command(command, environ_update={"RAFTFS_TOKEN": token})
    if code not in (0, _REJECTED_EXIT):
        module.fail_json(msg=error, rc=code)
    return code == 0


if __name__ == "__main__":
    main()
