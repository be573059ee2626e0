---
- name: Compare the controller's secrets with those of the hosts
  ansible.builtin.include_role:
    name: raftfs
    tasks_from: secrets_ready
