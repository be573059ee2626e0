---
- name: Check the Prometheus directory and group
  ansible.builtin.shell:
    cmd: >-
      [ -d {{ raftfs_prometheus_dir | quote }} ] || echo 'the directory {{ raftfs_prometheus_dir }} (raftfs_prometheus_dir) does not exist';
      getent group {{ raftfs_prometheus_group | quote }} > /dev/null
      || echo 'the group {{ raftfs_prometheus_group }} (raftfs_prometheus_group) does not exist'
  register: raftfs_prometheus_lacks
  changed_when: false
  check_mode: false

- name: Require an installed Prometheus
  ansible.builtin.assert:
    that: raftfs_prometheus_lacks.stdout == ''
    fail_msg: >-
      On {{ inventory_hostname }}, {{ raftfs_prometheus_lacks.stdout_lines | join(', and ') }}. Install Prometheus
      first, or correct the variable.
    quiet: true

- name: Get the digest of the installed token
  ansible.builtin.shell:
    cmd: set -o pipefail; [ ! -e raftfs.token ] || tr -d '[:space:]' < raftfs.token | sha256sum
    chdir: "{{ raftfs_prometheus_dir }}"
    executable: /bin/bash
  register: raftfs_prometheus_digest
  changed_when: false
  check_mode: false
