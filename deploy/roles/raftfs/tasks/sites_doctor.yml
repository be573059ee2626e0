---
# Sets raftfs_wrong_sites, a list of problems in words. Each replicator's machine asks, as each has its own way and its own files.
- name: Look at both sites
  ansible.builtin.import_tasks: sites.yml

- name: Measure the lag
  ansible.builtin.command:
    argv: "{{ [raftfs_command, 'follow', '--status', '--json']
      + raftfs_sites[raftfs_pair.source] | raftfs_site_words('from', raftfs_tls_on_machine)
      + raftfs_sites[raftfs_pair.target] | raftfs_site_words('to', raftfs_tls_on_machine) }}"
  register: raftfs_measured
  changed_when: false
  failed_when: false
  check_mode: false
  when: raftfs_pair.target != ''

- name: Keep what is wrong with the sites
  ansible.builtin.set_fact:
    raftfs_wrong_sites: >-
      {{ [raftfs_pair.says] if raftfs_pair.target == ''
      else ['the lag cannot be measured: ' ~ raftfs_measured.stderr] if raftfs_measured.rc != 0
      else ['the first copy is not complete: the target lacks files'] if raftfs_target.revision is none
      else [raftfs_target.failed_files ~ ' files are not replicated: `raftfs follow --status` lists them']
      if raftfs_target.failed_files | default(0) > 0
      else ['the lag is not known: `journalctl -u raftfs-replicator` says what the replicators do'] if raftfs_target.lag is none
      else ['the target is ' ~ raftfs_target.lag.seconds | round | int ~ ' s behind']
      if raftfs_target.lag.seconds > raftfs_follow_lag_s_max | int else [] }}
  vars:
    raftfs_target: "{{ raftfs_measured.stdout | default('{}', true) | from_json }}"

- name: Say how the sites stand
  ansible.builtin.debug:
    msg:
      - "{{ raftfs_pair.says }}"
      - lag: "{{ (raftfs_measured.stdout | default('{}', true) | from_json).lag | default('not known', true) }}"
  run_once: true
