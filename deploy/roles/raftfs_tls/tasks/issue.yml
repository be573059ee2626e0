---
# Replaces the present CA by the new one; the old one stays trusted. If a run is interrupted after any of these steps, the
# next run continues.
- name: Load the shared role variables
  ansible.builtin.import_role:
    name: raftfs
    tasks_from: variables

- name: Replace the CA on the controller
  delegate_to: localhost
  become: false
  run_once: true
  block:
    - name: Create a directory for the old CA
      ansible.builtin.file:
        path: "{{ raftfs_tls_dir }}/previous"
        state: directory
        mode: "0700"

    - name: Keep trusting the old CA
      ansible.builtin.copy:
        src: "{{ raftfs_tls_dir }}/ca.crt"
        dest: "{{ raftfs_tls_dir }}/previous/ca.crt"
        force: false
        mode: "0644"

    - name: Activate the new CA
      ansible.builtin.command:
        argv: [mv, "{{ raftfs_tls_dir }}/next/{{ item }}", "{{ raftfs_tls_dir }}/{{ item }}"]
        removes: "{{ raftfs_tls_dir }}/next/{{ item }}"
      loop: [ca.key, ca.crt]
