---
# Remove members from the cluster, whether their machines still run or not. raftfs_remove: their hosts in the inventory,
# separated by commas. Afterwards, remove these hosts from the inventory. Their data directories stay, but are not needed any
# more.
#
#   ansible-playbook -i inventories/example-5 remove_node.yml -e raftfs_remove=n4,n5

- name: Validate the inventory
  ansible.builtin.import_playbook: plays/inventory.yml

- name: Find the nodes to remove
  hosts: raftfs_nodes
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Check that the hosts to remove are nodes
      ansible.builtin.assert:
        that:
          - raftfs_remove is defined
          - raftfs_remove.split(',') | difference(groups['raftfs_nodes']) | length == 0
        fail_msg: >-
          raftfs_remove must be a comma-separated list of hosts in raftfs_nodes:
          {{ groups['raftfs_nodes'] | join(', ') }}
        quiet: true

    - name: Group the nodes to remove and to keep
      ansible.builtin.add_host:
        name: "{{ item }}"
        groups: raftfs_now_leaving
      changed_when: false
      loop: "{{ raftfs_remove.split(',') }}"

- name: Run preflight checks
  ansible.builtin.import_playbook: plays/preflight.yml
  vars:
    raftfs_expects: remove

- name: Remove the members from the cluster
  hosts: "{{ 'raftfs_nodes:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Remove each member
      ansible.builtin.include_role:
        name: raftfs
        tasks_from: leave
      loop: "{{ groups['raftfs_now_leaving'] }}"
      loop_control:
        loop_var: raftfs_leaving

- name: Stop the removed nodes that are reachable
  hosts: raftfs_now_leaving
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: false
  ignore_unreachable: true
  tasks:
    - name: Stop and disable the node
      ansible.builtin.systemd_service:
        name: raftfs-node.service
        state: stopped
        enabled: false

- name: Reconfigure the remaining hosts to block the removed nodes
  ansible.builtin.import_playbook: plays/configure.yml

- name: Update the frontends and restart services whose configuration changed
  ansible.builtin.import_playbook: plays/roll.yml

- name: Remount filesystems whose configuration changed
  ansible.builtin.import_playbook: plays/mounts.yml

- name: Check that all changes are in effect
  ansible.builtin.import_playbook: plays/postponed.yml
