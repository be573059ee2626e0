---
# Checks a node before it is configured. machine.yml has run.
- name: Check the data disk
  ansible.builtin.import_tasks: mount.yml

- name: Check that the chunk disk is mounted
  ansible.builtin.assert:
    that: not raftfs_seen.chunk_disk.is_missing | default(false)
    fail_msg: >-
      On {{ inventory_hostname }}, the chunk disk is not mounted at {{ raftfs_data_dir }}/chunks. Mount it. If it is lost,
      see "Replace a failed disk" in docs/operations/disks.md.
    quiet: true

- name: Gather the current state of the node
  ansible.builtin.import_tasks: survey.yml

- name: Compare the inventory with the cluster
  ansible.builtin.import_tasks: expectations.yml

- name: Compare the release with the data format
  ansible.builtin.import_tasks: format.yml
  vars:
    raftfs_format: "{{ raftfs_status.format | default(0) }}"
    raftfs_wheel_format: "{{ raftfs_wheel | raftfs_newest_format(playbook_dir) }}"
    raftfs_wheel_served_format: "{{ raftfs_wheel | raftfs_oldest_served_format(playbook_dir) }}"
  when: raftfs_is_formed | bool and raftfs_expects != 'reboot'

- name: Validate the node configuration
  ansible.builtin.import_tasks: check.yml
  vars:
    raftfs_asked_words: [node, check, --config, /dev/stdin]
    raftfs_asked_text: "{{ lookup('ansible.builtin.template', 'node.toml.j2') }}"
