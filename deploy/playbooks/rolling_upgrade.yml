---
- name: Run rolling_upgrade.yml
  ansible.builtin.import_playbook: ../rolling_upgrade.yml
