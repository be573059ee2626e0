---
# Upgrade a running cluster to another release, one member at a time. The leader transfers its leadership and is upgraded
# last. A member is restarted only when all others have caught up. The playbook stops at the first error, and the cluster
# remains available; run the playbook again to continue.
#
#   ansible-playbook -i inventories/example-3 rolling_upgrade.yml -e raftfs_wheel=/path/of/raftfs-0.7.0-py3-none-any.whl
#
# The hosts' Python is python.tar.gz beside the wheel; `make wheels` builds both. Afterwards put the new raftfs_wheel into
# the inventory. A new data format makes the upgrade irreversible once the last member has restarted. Run with --check
# first: it says whether that applies, and how to postpone it.

- name: Validate the inventory
  ansible.builtin.import_playbook: plays/inventory.yml

- name: Run preflight checks
  ansible.builtin.import_playbook: plays/preflight.yml
  vars:
    raftfs_expects: upgrade

- name: Check that the cluster is ready for an upgrade
  hosts: raftfs_nodes
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Require an existing cluster
      ansible.builtin.assert:
        that: raftfs_is_formed | bool
        fail_msg: "There is no cluster to upgrade. Run site.yml to create one."
        quiet: true
      run_once: true

- name: Install the new release next to the running one
  ansible.builtin.import_playbook: plays/configure.yml

- name: Activate the new release with a rolling restart
  ansible.builtin.import_playbook: plays/roll.yml

- name: Remount filesystems whose configuration changed
  ansible.builtin.import_playbook: plays/mounts.yml

- name: Check that all changes are in effect
  ansible.builtin.import_playbook: plays/postponed.yml
