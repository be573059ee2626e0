---
# The tasks are in the role raftfs, where they see the variables of both roles whatever ansible.cfg says.
- name: Check the hosts for a play that lists this role
  ansible.builtin.include_role:
    name: raftfs
    tasks_from: machine
  when: raftfs_time_sync is not defined # the last result of those checks

- name: Configure the frontend
  ansible.builtin.import_role:
    name: raftfs
    tasks_from: frontend
