---
- name: Parse the backup schedule with systemd
  ansible.builtin.command:
    argv: [/usr/bin/systemd-analyze, calendar, "{{ raftfs_backup_calendar }}"]
  register: raftfs_backup_when
  changed_when: false
  failed_when: false
  check_mode: false

- name: Require a valid backup schedule
  ansible.builtin.assert:
    that: raftfs_backup_when.rc == 0
    fail_msg: "raftfs_backup_calendar is not a valid systemd calendar expression: {{ raftfs_backup_when.stderr }}"
    quiet: true
