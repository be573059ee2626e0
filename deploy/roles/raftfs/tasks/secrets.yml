---
# secrets_ready.yml has run. The key of the CA never leaves the controller.
- name: Create missing tokens, and missing, outdated or expiring certificates
  ansible.legacy.raftfs_secrets:
    state: issued
    settings: "{{ raftfs_tls_settings }}"
    hosts: "{{ ansible_play_hosts | map('extract', hostvars, 'raftfs_tls_host') | list }}"
  run_once: true
  register: raftfs_tls_issued

- name: Install the secrets
  ansible.builtin.import_tasks: secrets_install.yml
