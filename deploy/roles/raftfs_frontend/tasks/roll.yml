---
- name: Restart the frontend if needed
  ansible.builtin.include_role:
    name: raftfs
    tasks_from: roll
  vars:
    raftfs_service: frontend
    raftfs_service_url: "{{ raftfs_frontend_url }}"
    raftfs_taken_in_files: ["{{ raftfs_etc }}/frontend.toml"]
