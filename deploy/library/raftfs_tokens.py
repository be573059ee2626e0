"""An Ansible module that registers the credentials of the deployment's services with the cluster. The action
raftfs_secrets calls it, and decides what may be registered.

``grants`` has the permissions of each name. A name in ``tokens`` is a token, and the others are certificates. ``state``
is one of:

- ``compared``: return the ``rejected`` names.
- ``registered``: register all of them. A token replaces a different one of its name.
"""

from __future__ import annotations

import json

from ansible.module_utils.basic import AnsibleModule

_REJECTED_EXIT = 7


def main() -> None:
    module = AnsibleModule(
        argument_spec={
            "command": {"type": "path", "required": True},
            "state": {"required": True, "choices": ["compared", "registered"]},
            "grants": {"type": "dict", "required": True},
            "tokens": {"type": "dict", "required": True, "no_log": True},
        },
        supports_check_mode=True,
    )
    command = [module.params["command"], "token"]
    _, listed, _ = module.run_command([*command, "list", "--json"], check_rc=True)
    known = {entry["name"] for entry in json.loads(listed)}
    tokens = module.params["tokens"]
    if module.params["state"] == "compared":
        accepted = {name for name in known if name not in tokens or _is_accepted(module, tokens[name])}
        rejected = sorted(module.params["grants"].keys() - accepted)
        module.exit_json(changed=False, rejected=rejected)
    for name, grants in module.params["grants"].items():
        options = ["--secret-from", "-"] if name in tokens else ["--certificate"]
        if name in known:
            options.append("--replace")
        if not module.check_mode:
            module.run_command([*command, "create", name, *grants, *options], data=tokens.get(name), check_rc=True)
    module.exit_json(changed=True)


def _is_accepted(module: AnsibleModule, token: str) -> bool:
    if not token:  # check mode has not created it
        return False
    command = [module.params["command"], "token", "whoami"]
    code, _, error = module.run_command(command, environ_update={"RAFTFS_TOKEN": token})
    if code not in (0, _REJECTED_EXIT):
        module.fail_json(msg=error, rc=code)
    return code == 0


if __name__ == "__main__":
    main()
