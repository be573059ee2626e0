---
- name: Report a restart that would cost the quorum
  ansible.builtin.fail:
    msg: "{{ raftfs_me.id }} was not restarted, because {{ raftfs_quorum_advice }}"
  when: raftfs_turn == 'postponed'
