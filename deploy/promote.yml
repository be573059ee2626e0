---
# The source is lost: let the target take writes. WHAT THE SOURCE ACKNOWLEDGED LAST CAN BE MISSING; while it serves,
# change_sites.yml loses nothing. This takes the inventory of the site that is left, and needs only a quorum of its members.
#
# The first command only says what the target has. The second one names its cluster, and promotes it:
#
#   ansible-playbook -i inventories/example-second-site promote.yml
#   ansible-playbook -i inventories/example-second-site promote.yml -e raftfs_promote=files-b

- name: Look through the inventory
  ansible.builtin.import_playbook: plays/inventory.yml
  vars:
    raftfs_whole: true

- name: Find a member that answers
  hosts: raftfs_nodes
  gather_facts: false
  become: true
  any_errors_fatal: false
  ignore_unreachable: true
  tasks:
    - name: See what runs
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: services

    - name: Refuse to do nothing
      ansible.builtin.assert:
        that: groups['raftfs_now_answering'] | default([]) | length > 0
        fail_msg: "No member answers by ssh and has raftfs: is this the inventory of the site that is left?"
        quiet: true

- name: Promote
  hosts: "{{ groups['raftfs_now_answering'] | default([]) | first | default('raftfs_now_answering') }}"
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Promote
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: promote
