---
# Compares raftfs_wheel with the cluster's data format, before a member is stopped. survey.yml has run.
- name: Reject a release that cannot read the cluster's data
  ansible.builtin.fail:
    msg: >-
      No changes were made. The cluster has switched to data format {{ raftfs_format }}, but raftfs {{ raftfs_release }}
      supports formats up to {{ raftfs_wheel_format }}, so a downgrade is impossible. Set raftfs_wheel to a newer release,
      or restore a backup from before the upgrade into a new cluster.
  run_once: true
  when: raftfs_format | int > raftfs_wheel_format | int

# Any member can become the leader, whose setting decides.
- name: Report the effect on the data format
  ansible.builtin.debug:
    msg: "{{ raftfs_format | int | raftfs_format_notice(raftfs_wheel_format | int, raftfs_switching is any) }}"
  run_once: true
  vars:
    raftfs_switching: "{{ ansible_play_hosts | map('extract', hostvars, 'raftfs_switches_format') | list
      + raftfs_excluded | map(attribute='host') | map('extract', hostvars)
      | map(attribute='raftfs_node_settings.auto_switch', default=true) | list }}"
  when: raftfs_expects == 'upgrade' or 0 < raftfs_format | int < raftfs_wheel_format | int
