---
- name: Run add_node.yml
  ansible.builtin.import_playbook: ../add_node.yml
