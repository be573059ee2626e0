---
# Checks, without changing anything: did the last backup succeed, is the timer enabled, and is the newest backup recent
# enough?
- name: Get the state of the backup service and timer
  ansible.builtin.command:
    argv: [/usr/bin/systemctl, show, --property=ActiveState, --value, raftfs-backup.service, raftfs-backup.timer]
  register: raftfs_backup_states
  changed_when: false
  check_mode: false

- name: List the backups
  ansible.builtin.command:
    argv: ["{{ raftfs_command }}", backup, list, --json, "{{ raftfs_backup_dir }}"]
  register: raftfs_backups_found
  changed_when: false
  failed_when: false
  check_mode: false

# systemd forgets a failure at a reboot, and the local backups look recent even if none of them is off site.
- name: Look for a backup that awaits its off-site step
  ansible.builtin.stat:
    path: "{{ raftfs_backup_report }}"
  register: raftfs_backup_pending
  when: raftfs_backup_offsite | length > 0

- name: Record backup problems
  ansible.builtin.set_fact:
    raftfs_wrong_backups: "{{ raftfs_backup_problems }}"
  vars:
    raftfs_backup_states_now: "{{ raftfs_backup_states.stdout_lines | select | list }}"
    raftfs_backups_listed: "{{ (raftfs_backups_found.stdout | from_json).backups if raftfs_backups_found.rc == 0 else [] }}"
    # Exit codes 2 and 3: the directory is not a backup directory yet, or does not exist.
    raftfs_backups_unreadable: "{{ raftfs_backups_found.rc not in [0, 2, 3] }}"
    raftfs_backup_age_h: "{{ ((now().timestamp() - raftfs_backups_listed[-1].created_ms / 1000) / 3600) | round(1)
      if raftfs_backups_listed else 0 }}"
    raftfs_backup_problems: >-
      {{ (['The last backup failed. See `journalctl -u raftfs-backup` on ' ~ inventory_hostname ~ '.']
          if raftfs_backup_states_now[0] == 'failed' else [])
      + (['The last backup on ' ~ inventory_hostname ~ ' did not finish its off-site step. Run backup.yml to try again.']
         if raftfs_backup_pending.stat.exists | default(false) and raftfs_backup_states_now[0] == 'inactive' else [])
      + (['raftfs-backup.timer on ' ~ inventory_hostname ~ ' is ' ~ raftfs_backup_states_now[1] ~ '. Run site.yml to start it.']
         if raftfs_backup_states_now[1] != 'active' else [])
      + (['There is no backup in ' ~ raftfs_backup_dir ~ ' on ' ~ inventory_hostname ~ ' yet. Run backup.yml to create one.']
         if not raftfs_backups_listed and not raftfs_backups_unreadable else [])
      + (['The backups in ' ~ raftfs_backup_dir ~ ' on ' ~ inventory_hostname ~ ' cannot be listed: '
          ~ raftfs_backups_found.stdout ~ raftfs_backups_found.stderr] if raftfs_backups_unreadable else [])
      + (['The newest backup in ' ~ raftfs_backup_dir ~ ' on ' ~ inventory_hostname ~ ' is ' ~ raftfs_backup_age_h ~ ' hours old.']
         if raftfs_backup_age_h | float > raftfs_backup_age_h_max | float else []) }}
