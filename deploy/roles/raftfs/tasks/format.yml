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

# In an older format, the new release only switches, and it rejects members that are too old for that.
- name: Determine whether the upgrade must stop all members
  ansible.builtin.set_fact:
    raftfs_needs_downtime: "{{ raftfs_expects == 'upgrade' and 0 < raftfs_format | int < raftfs_wheel_served_format | int }}"
    # Any member can become the leader, whose setting decides.
    raftfs_switching: "{{ ansible_play_hosts | map('extract', hostvars, 'raftfs_switches_format') | list
      + raftfs_excluded | map(attribute='host') | map('extract', hostvars)
      | map(attribute='raftfs_node_settings.auto_switch', default=true) | map('bool') | list }}"
  run_once: true

- name: Check an upgrade that must stop all members
  when: raftfs_needs_downtime | bool
  run_once: true
  block:
    - name: Reject an impossible rolling upgrade
      ansible.builtin.fail:
        msg: "{{ raftfs_status | raftfs_downtime_advice(raftfs_wheel_served_format | int) }}"
      when: not raftfs_allow_downtime | bool

    - name: Reject a setting that would keep the cluster down
      ansible.builtin.fail:
        msg: >-
          No changes were made. Remove auto_switch from raftfs_node_settings: raftfs {{ raftfs_release }} serves no requests
          until it has switched to data format {{ raftfs_wheel_served_format }}.
      when: raftfs_switching is not all

    - name: Require all running members for the switch
      ansible.builtin.fail:
        msg: No changes were made. An upgrade with downtime stops all members. --limit may exclude only those that are down.
      when: raftfs_excluded | rejectattr('id', 'in', raftfs_down) | list | length > 0

    - name: Report the downtime
      ansible.builtin.debug:
        msg: >-
          All members will be stopped, and the cluster is DOWN until they have restarted. The upgrade becomes IRREVERSIBLE
          as soon as a majority runs this release. Upgrade all other programs that use the cluster, too.

- name: Report the effect on the data format
  ansible.builtin.debug:
    msg: "{{ raftfs_format | int | raftfs_format_notice(raftfs_wheel_format | int, raftfs_switching is any) }}"
  run_once: true
  when:
    - not raftfs_needs_downtime | bool
    - raftfs_expects == 'upgrade' or 0 < raftfs_format | int < raftfs_wheel_format | int
