---
# Restore a backup. raftfs_restore_from: a directory of backups (or a .tar file) on the host raftfs_restore_on; by default
# raftfs_backup_dir on the first host of raftfs_backups.
#
# Restore everything into a new and empty cluster, created with site.yml. No other client may write until the restore finishes:
#
#   ansible-playbook -i inventories/new restore.yml -e raftfs_restore_on=n1 -e raftfs_restore_from=/srv/copy
#
# Restore some paths into a cluster in use. If a file exists and differs, the restore is refused, or the file is skipped or
# replaced:
#
#   ansible-playbook -i inventories/example-3 restore.yml -e raftfs_restore_paths=/papers,/photos
#   ansible-playbook -i inventories/example-3 restore.yml -e raftfs_restore_paths=/a -e raftfs_restore_to=/found/a
#   ansible-playbook -i inventories/example-3 restore.yml -e raftfs_restore_paths=/a -e raftfs_restore_existing=replace
#
# Test a restore, in a temporary cluster on that host, which no other process can reach and which is removed afterwards:
#
#   ansible-playbook -i inventories/example-3 restore.yml -e raftfs_restore_rehearse=true
#
# -e raftfs_restore_backup=NAME restores this backup instead of the newest one.
# -e raftfs_restore_identity=/path/to/backup_secrets.key decrypts the tokens, S3 keys, share links and bindings. Without
# it, a restore of everything fails after it has restored the rest. Repeat it with the key.

- name: Validate the inventory
  ansible.builtin.import_playbook: plays/inventory.yml

- name: Find the host that has the backups
  hosts: raftfs_nodes[0]
  any_errors_fatal: true
  strategy: linear
  gather_facts: false
  tasks:
    - name: Require a host to restore from
      ansible.builtin.assert:
        that: groups['raftfs_backups'] | default([]) | length > 0 or raftfs_restore_on | default('') in groups['all']
        fail_msg: "No host to restore from. Set raftfs_restore_on, or add a host to raftfs_backups."
        quiet: true

- name: Restore a backup
  hosts: "{{ raftfs_restore_on | default('raftfs_backups[0]') }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Require exactly one host
      ansible.builtin.assert:
        that: ansible_play_hosts_all | length == 1
        fail_msg: "raftfs_restore_on must name exactly one host in the inventory."
        quiet: true

    - name: Verify and restore the backup
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: restore
