---
# Finds out if a server has to be started or restarted. raftfs_service: node, frontend, s3, webdav or replicator. Its
# inputs are its release, unit and certificates, and also the values raftfs_taken_in and the files raftfs_taken_in_files.
# Sets raftfs_wanted, a digest of all inputs; raftfs_is_running; and raftfs_has_to_start, true if the server does not run or
# was started with other inputs.
- name: Get the service state and the checksums of its configuration
  ansible.builtin.shell:
    cmd: "sha256sum {{ raftfs_inputs | join(' ') }} {{ raftfs_applied_file }}; systemctl is-active raftfs-{{ raftfs_service }}"
  register: raftfs_looked
  changed_when: false
  failed_when: false
  check_mode: false
  vars:
    raftfs_inputs: "{{ ['/etc/systemd/system/raftfs-' ~ raftfs_service ~ '.service'] + raftfs_taken_in_files | default([])
      + ([] if raftfs_insecure | bool else
         ['ca.crt', raftfs_service ~ '.crt', raftfs_service ~ '.key'] | map('regex_replace', '^', raftfs_tls_on_machine ~ '/')) }}"

- name: Determine whether a restart is needed
  ansible.builtin.set_fact:
    raftfs_wanted: "{{ raftfs_wanted_now }}"
    raftfs_is_running: "{{ raftfs_runs_now }}"
    raftfs_has_to_start: "{{ not raftfs_runs_now or raftfs_wanted_line not in raftfs_looked.stdout_lines }}"
  vars:
    raftfs_runs_now: "{{ raftfs_looked.stdout_lines[-1] == 'active' }}"
    raftfs_wanted_now: "{{ [raftfs_release_name, raftfs_taken_in | default([]),
      raftfs_looked.stdout_lines[:-1] | reject('search', raftfs_applied_file)] | to_json | hash('sha256') }}"
    raftfs_wanted_line: "{{ (raftfs_wanted_now ~ '\n') | hash('sha256') }}  {{ raftfs_applied_file }}"
