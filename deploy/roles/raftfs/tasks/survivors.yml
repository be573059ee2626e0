---
# Finds the survivors: the hosts that can be reached and have data. Sets raftfs_left, the list of files in the data
# directory, and the group raftfs_now_survivor.
- name: Check for existing data
  ansible.builtin.command:
    argv: [ls, "{{ raftfs_data_dir }}"]
  register: raftfs_left
  changed_when: false
  failed_when: false
  check_mode: false

- name: Group the survivors
  ansible.builtin.group_by:
    key: raftfs_now_survivor
  changed_when: false
  when: "'journal' in raftfs_left.stdout_lines | default([])"
