---
# Starts the service of the nightly backups once: it takes a backup, checks all existing ones, and removes old ones.
- name: Check for the backup service
  ansible.builtin.stat:
    path: /etc/systemd/system/raftfs-backup.service
  register: raftfs_backup_unit
  check_mode: false

- name: Require the backup service
  ansible.builtin.assert:
    that: raftfs_backup_unit.stat.exists | bool
    fail_msg: "Backups are not configured on {{ inventory_hostname }}. Add it to raftfs_backups and run site.yml."
    quiet: true

- name: Check for a running backup
  ansible.builtin.command:  # noqa: command-instead-of-module
    argv: [systemctl, show, --property, ActiveState, --value, raftfs-backup.service]
  register: raftfs_backup_state
  changed_when: false
  check_mode: false

# `systemctl start` waits for the end of the backup; the module for services does not. If one is running, it only joins
# that one, which lacks the latest writes. The earlier backup's result does not matter, because a new one follows.
- name: Wait for the running backup
  ansible.builtin.command:  # noqa: command-instead-of-module
    argv: [systemctl, start, raftfs-backup.service]
  changed_when: false
  failed_when: false
  when: raftfs_backup_state.stdout == 'activating'

- name: Create a backup
  ansible.builtin.command:  # noqa: command-instead-of-module
    argv: [systemctl, start, raftfs-backup.service]
  register: raftfs_backup_taken
  changed_when: true
  failed_when: false

- name: Read the backup log
  ansible.builtin.shell:
    cmd: >-
      journalctl --quiet --no-pager --output cat --unit raftfs-backup.service
      "_SYSTEMD_INVOCATION_ID=$(systemctl show --property InvocationID --value raftfs-backup.service)"
  register: raftfs_backup_said
  changed_when: false
  when: not ansible_check_mode

- name: Show the backup log
  ansible.builtin.debug:
    msg: "{{ raftfs_backup_said.stdout_lines }}"
  when: not ansible_check_mode

- name: Check that the backup succeeded
  ansible.builtin.assert:
    that: raftfs_backup_taken.rc == 0
    fail_msg: >-
      The backup on {{ inventory_hostname }} failed: {{ raftfs_backup_taken.stderr }} See the log above for the cause.
    quiet: true
  when: not ansible_check_mode
