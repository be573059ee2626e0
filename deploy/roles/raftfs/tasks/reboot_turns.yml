---
- name: Determine the reboot order
  ansible.builtin.set_fact:
    raftfs_turn: "{{ raftfs_status | raftfs_turn(raftfs_me.id, {'is_running': true, 'has_to_start': true}, raftfs_down) }}"

- name: Stop if a reboot would cost the quorum
  ansible.builtin.import_tasks: postponed.yml
