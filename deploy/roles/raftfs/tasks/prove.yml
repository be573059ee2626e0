---
# Shows that the source takes a write, that the target refuses one, and that the replicators bring it that of the source.
- name: Write a test file on the source
  ansible.builtin.command:
    argv: "{{ [raftfs_command, 'put', '-', raftfs_rehearsal_file] + raftfs_at_source }}"
    stdin: "{{ raftfs_rehearsal_text }}"
  changed_when: true

- name: Check that the standby rejects writes
  ansible.builtin.command:
    argv: "{{ [raftfs_command, 'put', '-', raftfs_rehearsal_file] + raftfs_at_target }}"
    stdin: written at the target
  register: raftfs_refused
  changed_when: raftfs_refused.rc == 0
  failed_when: raftfs_refused.rc != 7

- name: Wait for the test file to be replicated
  ansible.builtin.command:
    argv: "{{ [raftfs_command, 'cat', raftfs_rehearsal_file] + raftfs_at_target }}"
  register: raftfs_arrived
  until: raftfs_arrived.stdout == raftfs_rehearsal_text
  retries: "{{ raftfs_settle_s_max | int // 2 }}"
  delay: 1
  changed_when: false
