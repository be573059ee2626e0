---
# The tasks are in the role raftfs, where they see the variables of both roles whatever ansible.cfg says.
- name: Run the checks for a play that lists this role
  ansible.builtin.include_role:
    name: raftfs
    tasks_from: "{{ raftfs_checks }}"
  loop: [look, secrets_ready]
  loop_control:
    loop_var: raftfs_checks
  when: raftfs_tls_host is not defined

- name: Issue and install certificates and tokens
  ansible.builtin.import_role:
    name: raftfs
    tasks_from: secrets
