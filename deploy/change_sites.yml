---
# Make the cluster raftfs_change_to the source and the other site its standby, without data loss. Both sites must be
# available. If the cluster is currently the standby, this is a planned switchover. If promote.yml has already promoted
# it, the former source rejoins as its standby. After an interruption, run the same command again. Always use the
# inventory that lists the replicators:
#
#   ansible-playbook -i inventories/example-second-site change_sites.yml -e raftfs_change_to=files-b
#   ansible-playbook -i inventories/example-second-site change_sites.yml -e raftfs_change_to=files
#
# A failback changes no object in a bucket. --check lists the former source's unreplicated changes, and
# -e raftfs_failback_merge=/PATH merges some, also afterwards (docs/operations/replication.md).
#
# The playbook runs on the first host in raftfs_replicators. Use --limit to choose another.

- name: Validate the inventory
  ansible.builtin.import_playbook: plays/inventory.yml

- name: Select a replicator host
  ansible.builtin.import_playbook: plays/replicator.yml

- name: Switch over to the other site
  hosts: raftfs_now_changing
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Switch over to the other site
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: change_sites
