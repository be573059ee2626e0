---
- name: Run doctor.yml
  ansible.builtin.import_playbook: ../doctor.yml
