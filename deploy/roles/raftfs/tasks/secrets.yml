---
# secrets_ready.yml has run. The key of the CA never leaves the controller.
- name: Create missing tokens, and missing, outdated or expiring certificates
  ansible.legacy.raftfs_secrets:
    state: issued
    settings: "{{ raftfs_tls_settings }}"
    hosts: "{{ ansible_play_hosts | map('extract', hostvars, 'raftfs_tls_host') | list }}"
  run_once: true
  register: raftfs_tls_issued

- name: Install and reload certificates, keys and gateway tokens
  ansible.legacy.raftfs_secrets:
    state: installed
    settings: "{{ raftfs_tls_settings }}"
    host: "{{ raftfs_tls_host }}"
    destination: "{{ raftfs_tls_on_machine }}"
    user: "{{ raftfs_user }}"
    planned: "{{ raftfs_tls_issued.written if ansible_check_mode else [] }}"
  register: raftfs_tls_installed
  when: raftfs_tls_host.parts | length > 0
