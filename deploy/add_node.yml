---
# Add the nodes that are in the inventory but not in the cluster, one after the other: list the new hosts in raftfs_nodes,
# and run this playbook. After an interruption, run it again. To grow from three members to five, list both at once: a
# cluster of four survives the loss of one member only, as one of three does.
#
#   ansible-playbook -i inventories/example-5 add_node.yml

- name: Validate the inventory
  ansible.builtin.import_playbook: plays/inventory.yml

- name: Run preflight checks
  ansible.builtin.import_playbook: plays/preflight.yml
  vars:
    raftfs_expects: add

- name: Find the new nodes
  hosts: raftfs_nodes
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Group the new nodes
      ansible.builtin.group_by:
        key: "raftfs_now_{{ 'member' if raftfs_role_now not in ['', 'learner']
          else 'joining_last' if raftfs_witness | default(false) | bool else 'joining' }}"
      changed_when: false

- name: Configure all hosts and allow access between the nodes
  ansible.builtin.import_playbook: plays/configure.yml

- name: Join the new nodes to the cluster
  ansible.builtin.import_playbook: plays/join.yml
  vars:
    raftfs_command_word: add

- name: Update the frontends and restart services whose configuration changed
  ansible.builtin.import_playbook: plays/roll.yml
  vars:
    raftfs_sets_witness: true

- name: Remount filesystems whose configuration changed
  ansible.builtin.import_playbook: plays/mounts.yml

- name: Check that all changes are in effect
  ansible.builtin.import_playbook: plays/postponed.yml
