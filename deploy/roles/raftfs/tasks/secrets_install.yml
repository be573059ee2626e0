---
- name: Install and reload certificates, keys and gateway tokens
  ansible.legacy.raftfs_secrets:
    state: installed
    settings: "{{ raftfs_tls_settings }}"
    host: "{{ raftfs_tls_host }}"
    destination: "{{ raftfs_tls_on_machine }}"
    user: "{{ raftfs_user }}"
    planned: "{{ raftfs_tls_issued.written + raftfs_registered.written | default([]) if ansible_check_mode else [] }}"
  register: raftfs_tls_installed
  when: raftfs_tls_host.parts | length > 0
