---
- name: Record the configuration that the service started with
  ansible.legacy.raftfs_service:
    name: "{{ raftfs_service | default('node') }}"
    state: recorded
    etc: "{{ raftfs_etc }}"
    release: "{{ raftfs_release_name }}"
