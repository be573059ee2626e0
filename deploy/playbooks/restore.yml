---
- name: Run restore.yml
  ansible.builtin.import_playbook: ../restore.yml
