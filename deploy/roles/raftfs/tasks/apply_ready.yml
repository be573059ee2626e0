---
# Validates raftfs_apply_file and its secrets on the controller.
- name: Check that the apply file exists and has its secrets
  ansible.builtin.assert:
    that: raftfs_problems | length == 0
    fail_msg: "{{ raftfs_problems | join('\n') }}"
    quiet: true
  vars:
    raftfs_problems: "{{ raftfs_apply_file | raftfs_apply_problems(raftfs_apply_secrets) }}"
  run_once: true

# As in check.yml, a controller without the libraries of raftfs skips this check.
- name: Validate the apply file with the selected release
  ansible.legacy.raftfs_local:
    wheel: "{{ raftfs_wheel }}"
    arguments: [apply, /dev/stdin, --check]
    stdin: "{{ lookup('ansible.builtin.file', raftfs_apply_file) }}"
    environment: "{{ raftfs_apply_secrets }}"
  run_once: true
  no_log: true
  register: raftfs_validated

- name: Require a valid apply file
  ansible.builtin.assert:
    that: raftfs_validated.rc == 0 or 'ModuleNotFoundError' in raftfs_validated.stderr
    fail_msg: "{{ raftfs_validated.stderr | replace('configuration /dev/stdin', 'raftfs_apply_file') }}"
    quiet: true
  run_once: true
