---
# Removes one member, from the hosts that stay. raftfs_leaving: the host of this member.
- name: List the members
  ansible.builtin.command:
    argv: ["{{ raftfs_command }}", cluster, status, --json, --timeout, "10"]
  environment: "{{ raftfs_environment }}"
  register: raftfs_before_leaving
  changed_when: false
  check_mode: false
  run_once: true

- name: Get the placement of large files
  ansible.builtin.command:
    argv: ["{{ raftfs_command }}", cluster, capacity, --json, --timeout, "10"]
  environment: "{{ raftfs_environment }}"
  register: raftfs_placed
  changed_when: false
  check_mode: false
  run_once: true

- name: Drain the member
  when:
    - (raftfs_placed.stdout | from_json).copies > 0
    - raftfs_leaving_id in (raftfs_before_leaving.stdout | from_json).members | map(attribute='id')
  vars:
    raftfs_leaving_id: "{{ hostvars[raftfs_leaving].raftfs_id | default(raftfs_leaving) }}"
  block:
    # All at once: no chunk moves to a member that is removed next, and several of them may be dead.
    - name: Exclude the departing members from placement
      ansible.builtin.command:
        argv: "{{ [raftfs_command, 'cluster', 'place', '--timeout', '60']
          + groups['raftfs_now_leaving'] | raftfs_ids(hostvars)
          | select('in', (raftfs_before_leaving.stdout | from_json).members | map(attribute='id') | list)
          | map('regex_replace', '^', '--without=') | list }}"
      environment: "{{ raftfs_environment }}"
      changed_when: true
      run_once: true

    - name: Wait for rebalancing to finish
      ansible.builtin.include_tasks: settled.yml
      vars:
        raftfs_away: "{{ groups['raftfs_now_leaving'] | raftfs_ids(hostvars) }}"

- name: Remove the member from the cluster
  ansible.builtin.command:
    argv: ["{{ raftfs_command }}", cluster, remove, "{{ raftfs_leaving_id }}", --timeout, "{{ raftfs_settle_s_max | string }}"]
  environment: "{{ raftfs_environment }}"
  changed_when: true
  run_once: true
  when: raftfs_leaving_id in (raftfs_before_leaving.stdout | from_json).members | map(attribute='id')
  vars:
    raftfs_leaving_id: "{{ hostvars[raftfs_leaving].raftfs_id | default(raftfs_leaving) }}"

- name: Wait for the remaining members to catch up
  ansible.builtin.import_tasks: settled.yml
  vars:
    raftfs_away: "{{ groups['raftfs_now_leaving'] | raftfs_ids(hostvars) }}"
