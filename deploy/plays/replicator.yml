---
# Puts one host into the group raftfs_now_changing: the first replicator that --limit leaves.
- name: Select a replicator host
  hosts: "{{ 'raftfs_nodes:raftfs_replicators' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  vars:
    raftfs_candidates: "{{ groups['raftfs_replicators'] | default([]) | select('in', ansible_play_hosts_all) | list }}"
  tasks:
    - name: Require a replicator host
      ansible.builtin.assert:
        that: raftfs_candidates | length > 0
        fail_msg: >-
          The group raftfs_replicators has no hosts. Run this playbook with the inventory that lists the replicators.
        quiet: true

    - name: Select the replicator host
      ansible.builtin.group_by:
        key: raftfs_now_changing
      changed_when: false
      when: inventory_hostname == raftfs_candidates[0]
