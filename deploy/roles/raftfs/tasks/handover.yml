---
# Prepares a running cluster for the absence of this member.
- name: Wait for the other members to catch up
  ansible.builtin.import_tasks: settled.yml
  vars:
    raftfs_away: ["{{ raftfs_me.id }}"]

- name: Transfer leadership to another member
  ansible.builtin.command:
    argv: ["{{ raftfs_command }}", cluster, transfer]
  environment: "{{ raftfs_environment }}"
  register: raftfs_transferred
  changed_when: true
  until: raftfs_transferred.rc == 0
  retries: 10
  delay: 1
  when: # a cluster of one has no other member that could lead
    - (raftfs_settled.stdout | from_json).leader.id == raftfs_me.id
    - (raftfs_settled.stdout | from_json).members | length > 1
