---
# Adds the machines of the group raftfs_now_joining to the cluster, one at a time: the cluster gets the new member, then the
# empty node starts, and the next machine follows when this node votes. raftfs_command_word: add or replace. A new
# witness, which is in the group raftfs_now_joining_last instead, needs the data nodes to be members already.
- name: Join new nodes, one at a time
  hosts: "{{ 'raftfs_now_joining:raftfs_now_joining_last' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Join the cluster
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: join
