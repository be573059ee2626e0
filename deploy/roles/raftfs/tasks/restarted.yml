---
# All nodes run now, and in a new cluster no frontend or gateway has accepted data yet.
- name: Apply the choice of a witness
  ansible.builtin.include_tasks: witness.yml
  when: raftfs_sets_witness | default(false) | bool and raftfs_witness_chosen | length > 0 and raftfs_is_up | bool

# Until now, a rollback needed them.
- name: Delete the files of former identity providers
  ansible.builtin.file:
    path: "{{ raftfs_etc }}/{{ item }}"
    state: absent
  loop: "{{ raftfs_seen.provider_files | difference(raftfs_provider_files) }}"
  when: raftfs_unit_file is defined and raftfs_turn != 'postponed'
