---
- name: Run promote.yml
  ansible.builtin.import_playbook: ../promote.yml
