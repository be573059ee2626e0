---
- name: Run replace_node.yml
  ansible.builtin.import_playbook: ../replace_node.yml
