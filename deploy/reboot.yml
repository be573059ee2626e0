---
# Reboot the hosts one at a time, for example after a kernel update: the followers, the leader, and then the hosts without
# a node. A member reboots only when the others have caught up, and never if the quorum needs it because another is down.
# A repeated run reboots all hosts again, so use --limit to continue after an interruption.
#
#   ansible-playbook -i inventories/example-3 reboot.yml

- name: Validate the inventory
  ansible.builtin.import_playbook: plays/inventory.yml

- name: Run preflight checks
  ansible.builtin.import_playbook: plays/preflight.yml
  vars:
    raftfs_expects: reboot

- name: Reboot the members that do not serve
  hosts: raftfs_nodes
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Determine the reboot order
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: reboot_turns

    - name: Reboot the host
      ansible.builtin.include_role:
        name: raftfs
        tasks_from: reboot
      when: raftfs_turn == 'down'

- name: Reboot the followers, one at a time
  hosts: raftfs_nodes
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Reboot the host
      ansible.builtin.include_role:
        name: raftfs
        tasks_from: reboot
      when: raftfs_turn == 'follower'

- name: Reboot the leader last
  hosts: raftfs_nodes
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Reboot the host
      ansible.builtin.include_role:
        name: raftfs
        tasks_from: reboot
      when: raftfs_turn == 'leader'

- name: Reboot the other hosts, one at a time
  hosts: "{{ 'raftfs_frontends:raftfs_s3:raftfs_webdav:raftfs_clients:raftfs_backups:
    raftfs_replicators:!raftfs_nodes' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Reboot the host
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: reboot
