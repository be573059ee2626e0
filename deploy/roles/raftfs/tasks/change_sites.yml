---
- name: Get the replication state of both sites
  ansible.builtin.import_tasks: sites.yml

- name: Check that a switchover is possible
  ansible.builtin.assert:
    that: raftfs_pair.here.status != {} and raftfs_pair.there.state != 'silent'
    fail_msg: "No changes were made. {{ raftfs_pair.says }}"
    quiet: true

- name: Check that raftfs_change_to names one of the sites
  ansible.builtin.assert:
    that: raftfs_change_to in [raftfs_pair.here.id, raftfs_pair.there.id]
    fail_msg: >-
      raftfs_change_to must name the cluster that should accept writes: {{ raftfs_pair.here.id }} or
      {{ raftfs_pair.there.id }}. {{ raftfs_pair.says }}
    quiet: true

- name: Perform the switchover
  vars:
    raftfs_new: "{{ 'here' if raftfs_change_to == raftfs_cluster_id else 'there' }}"
  block:
    - name: Check that the former source has caught up
      ansible.builtin.assert:
        that: raftfs_pair.source == raftfs_new or raftfs_pair[raftfs_new].status != {}
        fail_msg: "{{ raftfs_change_to }} must catch up as a standby before it can become the source again."
        quiet: true

    - name: Show the planned change
      ansible.builtin.debug:
        msg: "{{ raftfs_change_to }} would accept writes, and the other site would become its standby."
      changed_when: true
      when: ansible_check_mode and raftfs_pair.source != raftfs_new

    - name: Preview the failback
      ansible.builtin.import_tasks: failback.yml
      when: ansible_check_mode and raftfs_pair[raftfs_new].status.is_promoted | default(false) | bool

    - name: Switch over to the other site
      ansible.builtin.include_tasks: change.yml
      when: not ansible_check_mode

  rescue:
    - name: Get the replication state after the failure
      ansible.builtin.import_tasks: sites.yml

    - name: Report which site accepts writes
      ansible.builtin.fail:
        msg: "The switchover failed; see the error above. {{ raftfs_pair.says }}"

- name: Show the replication state
  ansible.builtin.debug:
    msg: "{{ [raftfs_pair.says] + (['Writes were unavailable on both sites for at most ' ~ raftfs_promotions | raftfs_seconds ~ ' s.']
      if raftfs_promotions is defined else []) }}"
