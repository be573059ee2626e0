---
- name: Run backup.yml
  ansible.builtin.import_playbook: ../backup.yml
