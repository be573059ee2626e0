---
# The last play of a playbook that restarts members. It fails if one still runs with its old settings.
- name: Check that all changes are in effect
  hosts: "{{ 'raftfs_nodes:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Report postponed restarts
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: postponed
