---
- name: Run reboot.yml
  ansible.builtin.import_playbook: ../reboot.yml
