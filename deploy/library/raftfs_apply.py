"""An Ansible module that runs ``raftfs apply``. The ``environment`` keyword of a task would put the secrets on a
command line, which sudo logs, and ``no_log`` on a command would hide its changes and errors."""

from __future__ import annotations

import json
from contextlib import suppress

from ansible.module_utils.basic import AnsibleModule

DOCUMENTATION = r"""
module: raftfs_apply
short_description: Apply buckets, keys and settings to a raftfs cluster
description:
  - Runs C(raftfs apply), with C(--dry-run) in check mode. Neither the file nor the secrets are written to the host.
options:
  command:
    description: The program and the first arguments that run raftfs.
    type: list
    elements: str
    required: true
  content:
    description: The text of the apply file.
    type: str
    required: true
  secrets:
    description: The values of the variables that the file names in C(secret_env).
    type: dict
    default: {}
  options:
    description: Further options for C(raftfs apply).
    type: list
    elements: str
    default: []
author:
  - raftfs
"""

EXAMPLES = r"""
- name: Apply the file
  raftfs_apply:
    command: [/usr/local/bin/raftfs]
    content: "{{ lookup('ansible.builtin.file', 'store.toml') }}"
    secrets:
      APP_SECRET: "{{ vault_app_secret }}"
"""

RETURN = r"""
changes:
  description: The changes that were made, or would be in check mode.
  type: list
  elements: str
  returned: success
"""


def main() -> None:
    module = AnsibleModule(
        argument_spec={
            "command": {"type": "list", "elements": "str", "required": True},
            "content": {"type": "str", "required": True},
            "secrets": {"type": "dict", "default": {}, "no_log": True},
            "options": {"type": "list", "elements": "str", "default": []},
        },
        supports_check_mode=True,
    )
    given = module.params
    options = ["--json", *given["options"], *(["--dry-run"] if module.check_mode else [])]
    code, output, error = module.run_command(
        [*given["command"], "apply", "/dev/stdin", *options],
        data=given["content"].encode(),
        binary_data=True,
        environ_update=given["secrets"],
    )
    if code:
        with suppress(ValueError, KeyError):
            error = json.loads(error)["detail"]
        module.fail_json(msg=error.replace("configuration /dev/stdin", "raftfs_apply_file"), rc=code)
    for line in error.splitlines():  # for example, that suspended public access is in effect now
        module.warn(line)
    changes = [f"{change['target']}: {change['action']}" for change in json.loads(output)["changes"]]
    module.exit_json(changed=bool(changes), changes=changes, diff={"prepared": "\n".join(changes)})


if __name__ == "__main__":
    main()
