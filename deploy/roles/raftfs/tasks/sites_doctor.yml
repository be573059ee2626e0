---
# Sets raftfs_wrong_sites, a list of problems in words. Each replicator's machine asks, as each has its own way and its own files.
- name: Check replication
  ansible.builtin.import_tasks: sites.yml

- name: Measure the replication lag
  ansible.builtin.command:
    argv: "{{ [raftfs_command, 'replicate', 'status', '--json']
      + raftfs_sites[raftfs_pair.source] | raftfs_site_words('from', raftfs_tls_on_machine)
      + raftfs_sites[raftfs_pair.target] | raftfs_site_words('to', raftfs_tls_on_machine) }}"
  register: raftfs_measured
  changed_when: false
  failed_when: false
  check_mode: false
  when: raftfs_pair.target != ''

- name: Record replication problems
  ansible.builtin.set_fact:
    raftfs_wrong_sites: >-
      {{ [raftfs_pair.says] if raftfs_pair.target == ''
      else ['Cannot measure the replication lag: ' ~ raftfs_measured.stderr] if raftfs_measured.rc != 0
      else ['The initial copy is not complete, so the standby is missing files.'] if raftfs_target.revision is none
      else ['Files that failed to replicate: ' ~ raftfs_target.failed_files ~ '. Run `raftfs replicate status` to list them.']
      if raftfs_target.failed_files | default(0) > 0
      else ['The replication lag is unknown. See `journalctl -u raftfs-replicator` on the replicator hosts.'] if raftfs_target.lag is none
      else ['The standby is ' ~ raftfs_target.lag.seconds | round | int ~ ' s behind the source.']
      if raftfs_target.lag.seconds > raftfs_follow_lag_s_max | int else [] }}
  vars:
    raftfs_target: "{{ raftfs_measured.stdout | default('{}', true) | from_json }}"

- name: Show the replication state
  ansible.builtin.debug:
    msg:
      - "{{ raftfs_pair.says }}"
      - lag: "{{ (raftfs_measured.stdout | default('{}', true) | from_json).lag | default('unknown', true) }}"
  run_once: true
