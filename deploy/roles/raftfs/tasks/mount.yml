---
- name: Find the mount point of the data directory
  ansible.builtin.command:
    argv: [/usr/bin/mountpoint, --quiet, "{{ raftfs_data_mount }}"]
  register: raftfs_mountpoint
  changed_when: false
  failed_when: false
  check_mode: false
  when: raftfs_data_mount | length > 0

- name: Check that the expected disk is mounted
  ansible.builtin.assert:
    that:
      - raftfs_mountpoint.rc == 0
      - (raftfs_data_dir ~ '/').startswith(raftfs_data_mount.rstrip('/') ~ '/')
    fail_msg: >-
      On {{ inventory_hostname }}, nothing is mounted at {{ raftfs_data_mount }}, or {{ raftfs_data_dir }} is not under
      that mount point.
    quiet: true
  when: raftfs_data_mount | length > 0
