---
- name: Run move_node.yml
  ansible.builtin.import_playbook: ../move_node.yml
