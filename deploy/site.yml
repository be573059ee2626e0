---
# Set up the machines as the inventory describes them: as a new cluster, or with changed settings of an existing one, whose
# members then restart one at a time, the leader last. You can run it any number of times.
#
#   ansible-playbook -i inventories/example-3 site.yml

- name: Validate the inventory
  ansible.builtin.import_playbook: plays/inventory.yml

- name: Run preflight checks
  ansible.builtin.import_playbook: plays/preflight.yml
  vars:
    raftfs_expects: site

- name: Configure all hosts
  ansible.builtin.import_playbook: plays/configure.yml

- name: Apply configuration changes with a rolling restart
  ansible.builtin.import_playbook: plays/roll.yml
  vars:
    raftfs_sets_witness: true

- name: Set up buckets, keys and settings
  hosts: raftfs_nodes
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Apply raftfs_apply_file
      ansible.builtin.include_role:
        name: raftfs
        tasks_from: apply
      when: raftfs_apply_file | default('') != ''

- name: Remount filesystems whose configuration changed
  ansible.builtin.import_playbook: plays/mounts.yml

- name: Check that all changes are in effect
  ansible.builtin.import_playbook: plays/postponed.yml
