---
- name: Restart the frontend if needed
  ansible.builtin.include_role:
    name: raftfs
    tasks_from: roll
  vars:
    raftfs_service: frontend
    raftfs_service_port: "{{ raftfs_frontend_port }}"
