---
# Rehearse a switchover by actually switching to the standby and back, without data loss. At each stage, the playbook
# checks that the source accepts a write, that the standby rejects one, and that the write is replicated. THE SOURCE
# REJECTS CLIENT WRITES DURING THE REHEARSAL; the playbook reports for how long. Use the inventory that lists the
# replicators:
#
#   ansible-playbook -i inventories/example-second-site rehearse_change.yml

- name: Validate the inventory
  ansible.builtin.import_playbook: plays/inventory.yml

- name: Select a replicator host
  ansible.builtin.import_playbook: plays/replicator.yml

- name: Rehearse a switchover
  hosts: raftfs_now_changing
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Switch over and switch back
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: rehearse_change
