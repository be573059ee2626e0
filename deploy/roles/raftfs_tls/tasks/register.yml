---
- name: Register tokens and certificates
  ansible.builtin.import_role:
    name: raftfs
    tasks_from: let_in
