---
# Fail over to the standby cluster after the source is lost. WRITES THAT WERE NOT YET REPLICATED WILL BE MISSING. If the
# source is still available, use change_sites.yml instead, which loses nothing. Use the inventory of the surviving site;
# only a quorum of its members is required.
#
# The first command only shows the replication status of the standby. The second names the cluster and promotes it:
#
#   ansible-playbook -i inventories/example-second-site promote.yml
#   ansible-playbook -i inventories/example-second-site promote.yml -e raftfs_promote=files-b

- name: Validate the inventory
  ansible.builtin.import_playbook: plays/inventory.yml
  vars:
    raftfs_whole: true

- name: Find a reachable member
  hosts: raftfs_nodes
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: false
  ignore_unreachable: true
  tasks:
    - name: Check the services
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: services

    - name: Require a reachable member
      ansible.builtin.assert:
        that: groups['raftfs_now_answering'] | default([]) | length > 0
        fail_msg: >-
          No member is reachable over SSH and has raftfs installed. Check that this is the inventory of the surviving
          site.
        quiet: true

- name: Promote the standby cluster
  hosts: "{{ groups['raftfs_now_answering'] | default([]) | first | default('raftfs_now_answering') }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Promote the standby cluster
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: promote
