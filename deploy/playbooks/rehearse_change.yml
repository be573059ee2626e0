---
- name: Run rehearse_change.yml
  ansible.builtin.import_playbook: ../rehearse_change.yml
