---
# Makes the other site the standby of raftfs_new (here or there), which is promoted. Check mode shows a preview.
- name: Turn the former source into the standby
  vars:
    raftfs_old: "{{ 'there' if raftfs_new == 'here' else 'here' }}"
    raftfs_failback_options: "{{ [raftfs_failback_merge] | flatten | map('regex_replace', '^', '--merge=') | list
      + ([] if raftfs_failback_auto_merge | bool else ['--no-auto-merge'])
      + (['--dry-run'] if ansible_check_mode else []) }}"
  ansible.builtin.command:
    argv: "{{ ['timeout', raftfs_settle_s_max | string, raftfs_command, 'replicate', 'failback']
      + raftfs_sites[raftfs_new] | raftfs_site_words('from', raftfs_tls_on_machine)
      + raftfs_sites[raftfs_old] | raftfs_site_words('to', raftfs_tls_on_machine)
      + ['--once'] + raftfs_failback_options + raftfs_follow_options }}"
  register: raftfs_returned
  changed_when: not ansible_check_mode
  check_mode: false

- name: Show the result
  ansible.builtin.debug:
    msg: "{{ raftfs_returned.stderr_lines + raftfs_returned.stdout_lines }}"
