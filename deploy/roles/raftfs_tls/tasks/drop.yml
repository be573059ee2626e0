---
- name: Load the shared role variables
  ansible.builtin.import_role:
    name: raftfs
    tasks_from: variables

- name: Stop trusting the old CA
  ansible.builtin.file:
    path: "{{ raftfs_tls_dir }}/{{ item }}"
    state: absent
  delegate_to: localhost
  become: false
  run_once: true
  loop: [previous, next]
