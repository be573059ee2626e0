---
# Makes the release the one in use. The preflight has set raftfs_seen.
- name: Activate the release
  ansible.builtin.file:
    src: "{{ raftfs_release_dir }}"
    dest: "{{ raftfs_root }}/current"
    state: link
    owner: root
    group: root
    force: "{{ ansible_check_mode }}"
  when: raftfs_seen.release != raftfs_release_dir
