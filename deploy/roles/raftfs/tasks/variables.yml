---
# Does nothing. Other roles import this file to get the variables of this role.
- name: Load the raftfs role variables
  ansible.builtin.meta: noop
