---
# The first play of each playbook. The lookup of its hosts checks the whole inventory, and refuses mistakes that Ansible
# itself would ignore: see lookup_plugins/raftfs_hosts.py. raftfs_alone: false for playbooks that change nothing and may run
# at the same time as another one. raftfs_whole: true for playbooks that do not allow --limit.
- name: Validate the inventory
  hosts: "{{ lookup('raftfs_hosts', alone=raftfs_alone | default(true), whole=raftfs_whole | default(false)) }}"
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Check for unknown variables
      ansible.builtin.assert:
        that: raftfs_unknown | length == 0
        fail_msg: "{{ raftfs_unknown | join('\n') }}"
        quiet: true
      vars:
        raftfs_unknown: "{{ hostvars[inventory_hostname] | list | raftfs_unknown_variables }}"
