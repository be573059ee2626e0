---
- name: Run change_sites.yml
  ansible.builtin.import_playbook: ../change_sites.yml
