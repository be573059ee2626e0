---
# Replace a member whose machine or disk is lost by an empty machine. The member keeps its name; if its address has changed,
# change it in the inventory first. The cluster never accepts the old data directory again.
#
#   ansible-playbook -i inventories/example-3 replace_node.yml -e raftfs_replace=n3

- name: Validate the inventory
  ansible.builtin.import_playbook: plays/inventory.yml

- name: Run preflight checks
  ansible.builtin.import_playbook: plays/preflight.yml
  vars:
    raftfs_expects: replace

- name: Find the node to replace
  hosts: raftfs_nodes
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Select the node to replace
      ansible.builtin.group_by:
        key: "raftfs_now_{{ 'joining' if inventory_hostname == raftfs_replace else 'member' }}"
      changed_when: false

- name: Configure all hosts and allow access between the nodes
  ansible.builtin.import_playbook: plays/configure.yml

- name: Join the replacement node to the cluster
  ansible.builtin.import_playbook: plays/join.yml
  vars:
    raftfs_command_word: replace

- name: Update the frontends and restart services whose configuration changed
  ansible.builtin.import_playbook: plays/roll.yml
  vars:
    raftfs_sets_witness: true

- name: Remount filesystems whose configuration changed
  ansible.builtin.import_playbook: plays/mounts.yml

- name: Check that all changes are in effect
  ansible.builtin.import_playbook: plays/postponed.yml
