---
- name: Run rotate_certs.yml
  ansible.builtin.import_playbook: ../rotate_certs.yml
