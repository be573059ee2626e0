---
- name: Run recover.yml
  ansible.builtin.import_playbook: ../recover.yml
