---
- name: Load the shared role variables
  ansible.builtin.import_role:
    name: raftfs
    tasks_from: variables

- name: Create missing certificates on the controller
  ansible.builtin.import_tasks: make.yml
  when: raftfs_tls_make | bool

- name: Generate the root, Prometheus and gateway tokens on the controller
  ansible.builtin.command:
    argv: ["{{ raftfs_tls_command }}", token, new, "{{ raftfs_tls_dir }}/{{ item }}.token"]
    creates: "{{ raftfs_tls_dir }}/{{ item }}.token"
  delegate_to: localhost
  become: false
  run_once: true
  loop: "{{ ([] if raftfs_root_token else ['root']) + (['prometheus'] if groups['raftfs_prometheus'] | default([]) else [])
    + groups['raftfs_s3'] | default([]) | map('regex_replace', '^', 's3-') | list
    + groups['raftfs_webdav'] | default([]) | map('regex_replace', '^', 'webdav-') | list }}"
  when: not (raftfs_tls_dir ~ '/' ~ item ~ '.token') is file

- name: Install the certificates on the host
  ansible.builtin.import_tasks: install.yml
