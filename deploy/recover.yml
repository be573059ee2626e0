---
# Recover from the PERMANENT loss of a majority of the members by turning the best survivor into a single-node cluster.
# THIS CAN LOSE ACKNOWLEDGED WRITES; see docs/operations/recovery.md for what to try first. The reachable hosts in
# raftfs_nodes count as survivors; keep the lost ones in the inventory.
#
# The first run only checks. It stops each survivor, verifies all its data and restarts it unchanged:
#
#   ansible-playbook -i inventories/example-3 recover.yml
#
# It prints which writes could be lost, which survivor is the best one, and the command that recovers it. This command names
# the cluster and the lost hosts:
#
#   ansible-playbook -i inventories/example-3 recover.yml -e raftfs_recover=files -e raftfs_recover_lost=n1,n2
#
# The other survivors are stopped and disabled, as they must never run with their old data again.

- name: Validate the inventory
  ansible.builtin.import_playbook: plays/inventory.yml

- name: Find the surviving members
  hosts: raftfs_nodes
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: false
  ignore_unreachable: true
  tasks:
    - name: Find the surviving members
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: survivors

- name: Inspect the surviving members
  hosts: raftfs_now_survivor
  order: sorted # the group is in the order of the answers, and among equal survivors the first is chosen
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Inspect and compare the survivors
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: lost

- name: Recover the cluster from the selected survivor
  hosts: raftfs_now_survivor
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Recover the cluster
      ansible.builtin.include_role:
        name: raftfs
        tasks_from: recover
      when: raftfs_recover | default('') != '' and not ansible_check_mode
