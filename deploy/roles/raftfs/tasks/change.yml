---
# Lets the site raftfs_new (here or there) take writes, and the other one follow it, from wherever an earlier run has ended.
# sites.yml has run. Adds the planned promotion, with its times, to raftfs_promotions.
- name: Switch over to the other site
  vars:
    raftfs_old: "{{ 'there' if raftfs_new == 'here' else 'here' }}"
    raftfs_forth: "{{ raftfs_sites[raftfs_old] | raftfs_site_words('from', raftfs_tls_on_machine)
      + raftfs_sites[raftfs_new] | raftfs_site_words('to', raftfs_tls_on_machine) }}"
  when: raftfs_pair.source != raftfs_new
  block:
    - name: Let the standby catch up while the source still accepts writes
      ansible.builtin.command:
        argv: "{{ ['timeout', raftfs_settle_s_max | string, raftfs_command, 'replicate', 'run', '--once']
          + raftfs_forth + raftfs_follow_options + raftfs_follow_paths }}"
      changed_when: false
      when: raftfs_pair.target == raftfs_new

    - name: Stop writes on the source and promote the standby
      ansible.builtin.command:
        argv: "{{ ['timeout', raftfs_settle_s_max | string, raftfs_command, 'replicate', 'promote'] + raftfs_forth }}"
      register: raftfs_promoted
      changed_when: true
      when: raftfs_pair[raftfs_new].state == 'read-only'

    - name: Record the duration of the switchover
      ansible.builtin.set_fact:
        raftfs_promotions: "{{ raftfs_promotions | default([]) + [{'start': raftfs_promoted.start, 'end': raftfs_promoted.end}] }}"
      when: raftfs_promoted is not skipped

- name: Fail back, or merge what the failback has preserved
  ansible.builtin.import_tasks: failback.yml
  when: raftfs_pair.source != raftfs_new or raftfs_failback_merge | length > 0

- name: Get the new replication state of both sites
  ansible.builtin.import_tasks: sites.yml

- name: Verify that the switchover succeeded
  ansible.builtin.assert:
    that: raftfs_pair.source == raftfs_new
    fail_msg: "{{ raftfs_pair.says }}"
    quiet: true
