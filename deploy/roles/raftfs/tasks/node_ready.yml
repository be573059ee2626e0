---
# Checks a node before it is configured. machine.yml has run.
- name: Check the data disk
  ansible.builtin.import_tasks: mount.yml

- name: Gather the current state of the node
  ansible.builtin.import_tasks: survey.yml

- name: Compare the inventory with the cluster
  ansible.builtin.import_tasks: expectations.yml

- name: Validate the node configuration
  ansible.builtin.import_tasks: check.yml
  vars:
    raftfs_asked_words: [node, check, --config, /dev/stdin]
    raftfs_asked_text: "{{ lookup('ansible.builtin.template', 'node.toml.j2') }}"
