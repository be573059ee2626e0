---
# Each mount is handled by itself: if programs are using one, it stays as it is, and the others continue.
- name: Update the mounts
  hosts: "{{ 'raftfs_clients:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: false
  tasks:
    - name: Remount if needed
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: remount
