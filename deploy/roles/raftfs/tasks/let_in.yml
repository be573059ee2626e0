---
# Creates the tokens and certificate entries of clients that belong to the deployment: hosts of backups read all files,
# Prometheus reads metrics, S3 endpoints read the secrets of S3 keys, and WebDAV servers read all locks. Replicators make
# their site a target, which takes all rights. remount.yml does the same for mounts.
- name: List the tokens
  ansible.builtin.command:
    argv: ["{{ raftfs_command }}", token, list, --json]
  environment: "{{ raftfs_environment }}"
  register: raftfs_known
  changed_when: false
  failed_when: raftfs_known.rc != 0 and not ansible_check_mode
  check_mode: false
  run_once: true

- name: Authorize the certificates of backup hosts and replicators
  ansible.builtin.command:
    argv: ["{{ raftfs_command }}", token, create, "{{ item[0] }}", "{{ item[1] }}", --certificate]
  environment: "{{ raftfs_environment }}"
  changed_when: true
  run_once: true
  loop: "{{ groups['raftfs_backups'] | default([]) | map('regex_replace', '^', 'backup-') | difference(raftfs_names_known)
    | product(['reader:/'])
    + groups['raftfs_replicators'] | default([]) | map('regex_replace', '^', 'replicator-') | difference(raftfs_names_known)
    | product(['admin:/']) }}"

- name: Register the Prometheus token
  ansible.builtin.command:
    argv: ["{{ raftfs_command }}", token, create, prometheus, --file, /dev/stdin]
    stdin: "{{ lookup('ansible.builtin.file', raftfs_tokens_dir ~ '/prometheus.token') }}"
  environment: "{{ raftfs_environment }}"
  changed_when: true
  run_once: true
  no_log: true
  when:
    - groups['raftfs_prometheus'] | default([]) | length > 0
    - "'prometheus' not in raftfs_names_known"
    - not ansible_check_mode

- name: Register the tokens of the S3 and WebDAV gateways
  ansible.builtin.command:
    argv: ["{{ raftfs_command }}", token, create, "{{ item[0] }}", "{{ item[1] }}", --file, /dev/stdin]
    stdin: "{{ lookup('ansible.builtin.file', raftfs_tokens_dir ~ '/' ~ item[0] ~ '.token') }}"
  environment: "{{ raftfs_environment }}"
  changed_when: true
  run_once: true
  no_log: true
  loop: "{{ groups['raftfs_s3'] | default([]) | map('regex_replace', '^', 's3-') | difference(raftfs_names_known) | product(['admin:/'])
    + groups['raftfs_webdav'] | default([]) | map('regex_replace', '^', 'webdav-') | difference(raftfs_names_known)
    | product(['reader:/']) }}"
  when: not ansible_check_mode
