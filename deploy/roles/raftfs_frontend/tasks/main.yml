---
# The tasks are in the role raftfs, where they see the variables of both roles whatever ansible.cfg says.
- name: Configure the frontend
  ansible.builtin.import_role:
    name: raftfs
    tasks_from: frontend
