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
  raftfs_apply:
    command: ["{{ ansible_playbook_python }}", -P, -m, raftfs_cli]
    content: "{{ lookup('ansible.builtin.file', raftfs_apply_file) }}"
    secrets: "{{ raftfs_apply_secrets }}"
    options: [--check]
  environment:
    PYTHONPATH: "{{ raftfs_wheel }}"
  delegate_to: localhost
  become: false
  run_once: true
  register: raftfs_validated
  failed_when: raftfs_validated.changes is undefined and 'ModuleNotFoundError' not in raftfs_validated.msg
