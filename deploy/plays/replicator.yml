---
# Puts one host into the group raftfs_now_changing: the first replicator that --limit leaves.
- name: Choose a replicator's machine
  hosts: all
  gather_facts: false
  any_errors_fatal: true
  vars:
    raftfs_candidates: "{{ groups['raftfs_replicators'] | default([]) | select('in', ansible_play_hosts_all) | list }}"
  tasks:
    - name: Refuse to do nothing
      ansible.builtin.assert:
        that: raftfs_candidates | length > 0
        fail_msg: "There is no host of raftfs_replicators: run this with the inventory of the second site, which has them"
        quiet: true

    - name: Sort
      ansible.builtin.group_by:
        key: raftfs_now_changing
      changed_when: false
      when: inventory_hostname == raftfs_candidates[0]
