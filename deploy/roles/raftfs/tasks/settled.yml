---
# Waits until all members can be reached and have all data that the cluster had when the wait began. raftfs_away: ids of
# members that are not waited for, besides raftfs_down. raftfs_asked_url: the server that is asked, which has to be
# ready, too; by default any member that answers.
- name: Wait until all members are available and have caught up
  ansible.builtin.command:
    argv: "{{ [raftfs_command, 'cluster', 'wait', '--json', '--timeout', raftfs_settle_s_max | string]
      + (raftfs_away | default([]) + raftfs_down | default([])) | map('regex_replace', '^', '--away=') | list
      + (['--endpoint', raftfs_asked_url] if raftfs_asked_url is defined else []) }}"
  environment: "{{ raftfs_environment }}"
  register: raftfs_settled
  changed_when: false
  check_mode: false
