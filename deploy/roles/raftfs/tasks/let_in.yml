---
# Registers the credentials of the services in this run, and replaces those that may have been revoked.
- name: Register tokens and certificates
  ansible.legacy.raftfs_secrets:
    state: registered
    settings: "{{ raftfs_tls_settings }}"
    hosts: "{{ ansible_play_hosts | map('extract', hostvars, 'raftfs_tls_host') | list }}"
    unused: "{{ raftfs_tls_issued.unused | default([]) }}"
    is_new_cluster: "{{ not (raftfs_is_formed | default(true) | bool or raftfs_has_data | default(true) | bool) }}"
    member_command: "{{ raftfs_command }}"
  environment: "{{ raftfs_environment }}"
  delegate_to: "{{ raftfs_live_host if raftfs_seen is defined else groups['raftfs_nodes'][0] }}"
  run_once: true
  register: raftfs_registered
  when: not raftfs_insecure | bool and raftfs_is_up | bool and not (ansible_check_mode and raftfs_seen.release == '')
  vars:
    raftfs_tls_mine: node

- name: Install the replaced credentials
  ansible.builtin.include_tasks: secrets_install.yml
  when: raftfs_registered.written | default([]) | length > 0

- name: Install the replaced token of Prometheus
  ansible.builtin.include_tasks: prometheus.yml
  when: "'raftfs_prometheus' in group_names and 'prometheus.token' in raftfs_registered.written | default([])"
