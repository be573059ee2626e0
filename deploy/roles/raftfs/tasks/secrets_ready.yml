---
- name: Require a playbook to replace secrets
  ansible.builtin.fail:
    msg: A role restarts nothing, so the old secrets would stay valid. Use raftfs_replace_secrets with site.yml.
  run_once: true
  when: raftfs_replace_secrets != '' and raftfs_expects is not defined

- name: Record the secrets that the host needs
  ansible.builtin.set_fact:
    raftfs_tls_host: "{{ raftfs_tls_needs }}"

- name: Require the secrets that the hosts use
  ansible.legacy.raftfs_secrets:
    state: compared
    settings: "{{ raftfs_tls_settings }}"
    hosts: "{{ ansible_play_hosts | map('extract', hostvars, 'raftfs_tls_host') | list }}"
  run_once: true
