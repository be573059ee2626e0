---
- name: Load the shared role variables
  ansible.builtin.import_role:
    name: raftfs
    tasks_from: variables

- name: Create the new CA
  ansible.builtin.command:
    argv: ["{{ raftfs_tls_command }}", certs, ca, "{{ raftfs_tls_dir }}/next", --name, "{{ raftfs_tls_ca_name }}"]
    creates: "{{ raftfs_tls_dir }}/next/ca.crt"
  delegate_to: localhost
  become: false
  run_once: true
  when: not (raftfs_tls_dir ~ '/previous/ca.crt') is file
