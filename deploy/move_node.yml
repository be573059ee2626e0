---
# Change the addresses of members to those in the inventory. The members keep their data. Each host must already have
# its new address.
#
#   ansible-playbook -i inventories/example-3 move_node.yml

- name: Validate the inventory
  ansible.builtin.import_playbook: plays/inventory.yml

- name: Run preflight checks
  ansible.builtin.import_playbook: plays/preflight.yml
  vars:
    raftfs_expects: move

- name: Configure all hosts and allow access between the nodes
  ansible.builtin.import_playbook: plays/configure.yml

- name: Move members to their new addresses, one at a time
  hosts: raftfs_nodes
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Move the member
      ansible.builtin.include_role:
        name: raftfs
        tasks_from: move
      when: raftfs_has_moved | bool and not ansible_check_mode

- name: Update the frontends and restart services whose configuration changed
  ansible.builtin.import_playbook: plays/roll.yml

- name: Remount filesystems whose configuration changed
  ansible.builtin.import_playbook: plays/mounts.yml

- name: Check that all changes are in effect
  ansible.builtin.import_playbook: plays/postponed.yml
