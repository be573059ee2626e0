---
- name: Validate the frontend configuration
  ansible.builtin.include_role:
    name: raftfs
    tasks_from: check
  vars:
    raftfs_asked_words: [frontend, check, --config, /dev/stdin]
    raftfs_asked_text: "{{ lookup('ansible.builtin.template', 'frontend.toml.j2') }}"
