---
# Sets raftfs_leader, the id of the member that leads.
- name: Get the cluster status
  ansible.builtin.command:
    argv: ["{{ raftfs_command }}", cluster, status, --json]
  environment: "{{ raftfs_environment }}"
  register: raftfs_asked
  changed_when: false
  failed_when: raftfs_asked.rc != 0 and not ansible_check_mode
  check_mode: false
  run_once: true

- name: Record the leader
  ansible.builtin.set_fact:
    raftfs_leader: "{{ (raftfs_asked.stdout | from_json).leader.id | default('') if raftfs_asked.rc == 0 else '' }}"
