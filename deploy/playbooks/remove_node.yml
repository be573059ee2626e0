---
- name: Run remove_node.yml
  ansible.builtin.import_playbook: ../remove_node.yml
