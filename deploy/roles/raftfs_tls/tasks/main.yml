---
# The tasks are in the role raftfs, where they see the variables of both roles whatever ansible.cfg says.
- name: Issue and install certificates and tokens
  ansible.builtin.import_role:
    name: raftfs
    tasks_from: secrets
