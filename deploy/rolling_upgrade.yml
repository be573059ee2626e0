---
# Upgrade a running cluster to another release, one member at a time. The leader transfers its leadership and is upgraded
# last. A member is restarted only when all others have caught up. The playbook stops at the first error, and the cluster
# remains available; run the playbook again to continue.
#
#   ansible-playbook -i inventories/example-3 rolling_upgrade.yml -e raftfs_wheel=/path/of/raftfs-0.8.0-py3-none-any.whl
#
# The hosts' Python is python.tar.gz beside the wheel; `make wheels` builds both. Afterwards put the new raftfs_wheel into
# the inventory. A new data format makes the upgrade irreversible once the last member has restarted. Run with --check
# first: it says whether that applies, and how to postpone it.
#
# If the cluster's data format is older than that of the previous release, a rolling upgrade is impossible, and the playbook
# changes nothing. With -e raftfs_allow_downtime=true, it then stops all members, and starts them with the new release.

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

- name: Stop all members if a rolling upgrade is impossible
  hosts: raftfs_nodes
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Stop the node
      ansible.builtin.systemd_service:
        name: raftfs-node.service
        state: stopped
      when: raftfs_needs_downtime | bool

- name: Activate the new release with a rolling restart
  ansible.builtin.import_playbook: plays/roll.yml

- name: Remount filesystems whose configuration changed
  ansible.builtin.import_playbook: plays/mounts.yml

- name: Check that all changes are in effect
  ansible.builtin.import_playbook: plays/postponed.yml
