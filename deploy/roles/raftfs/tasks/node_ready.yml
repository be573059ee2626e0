---
# Checks a node before it is configured. machine.yml has run.
- name: Check the data disk
  ansible.builtin.import_tasks: mount.yml

- name: Gather the current state of the node
  ansible.builtin.import_tasks: survey.yml

- name: Compare the inventory with the cluster
  ansible.builtin.import_tasks: expectations.yml

- name: Compare the release with the data format
  ansible.builtin.import_tasks: format.yml
  vars:
    raftfs_format: "{{ raftfs_status.format | default(0) }}"
    raftfs_wheel_format: "{{ raftfs_wheel | raftfs_newest_format(playbook_dir) }}"
  when: raftfs_is_formed | bool and raftfs_expects != 'reboot'

- name: Validate the node configuration
  ansible.builtin.import_tasks: check.yml
  vars:
    raftfs_asked_words: [node, check, --config, /dev/stdin]
    raftfs_asked_text: "{{ lookup('ansible.builtin.template', 'node.toml.j2') }}"
