---
# Create a backup now on each host in raftfs_backups, or on the hosts selected with --limit. This runs the scheduled
# backup service, which creates a backup, verifies all backups, prunes old ones and runs the off-site step, if there is
# one. The playbook fails if any step fails.
#
#   ansible-playbook -i inventories/example-3 backup.yml

- name: Validate the inventory
  ansible.builtin.import_playbook: plays/inventory.yml
  vars:
    raftfs_alone: false

- name: Back up the cluster
  hosts: raftfs_backups
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: false
  tasks:
    - name: Create a backup, verify it and prune old backups
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: backup_now
