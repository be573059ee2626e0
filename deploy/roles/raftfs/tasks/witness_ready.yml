---
# Rejects a change of the witness that the disks do not suit. machine.yml and survey.yml have run.
- name: Get the current witness and the amount of data
  ansible.builtin.command:
    argv: ["{{ raftfs_command }}", cluster, capacity, --json, --timeout, "60"]
  environment: "{{ raftfs_environment }}"
  # A machine that is about to join does not have the command yet.
  delegate_to: "{{ ansible_play_hosts | map('extract', hostvars) | selectattr('raftfs_answer')
    | map(attribute='inventory_hostname') | first | default(inventory_hostname) }}"
  register: raftfs_placed
  changed_when: false
  check_mode: false
  run_once: true
  when: raftfs_is_formed | bool

- name: Check that the disks suit the choice of the witness
  ansible.builtin.assert:
    that: raftfs_problems | length == 0
    fail_msg: "{{ raftfs_problems | join('\n') }}"
    quiet: true
  run_once: true
  vars:
    raftfs_problems: "{{ raftfs_members | raftfs_witness_disk_problems(hostvars, raftfs_placed.stdout | default('{}') | from_json) }}"
