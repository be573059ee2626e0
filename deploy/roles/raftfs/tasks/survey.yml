---
# Finds out what exists already. Sets raftfs_has_data, for this machine; raftfs_status, the status that the cluster reports,
# or {}; raftfs_is_formed; raftfs_role_now: leader, follower, learner, or empty if this node is no member; and
# raftfs_has_moved: true if the cluster has another address for this node.
# raftfs_down lists the members that --limit excludes and that are down.
- name: Get the cluster status
  ansible.legacy.raftfs_status:
    command: "{{ raftfs_command }}"
    # With the node's present URL, a cluster does not seem to be down because the inventory has wrong addresses.
    urls: "{{ [raftfs_local_urls | join(',')]
      + ([] if raftfs_expects == 'move' else raftfs_seen.configured.urls | default([]) | difference(raftfs_urls)) }}"
  environment: "{{ raftfs_environment }}"
  register: raftfs_asked
  when: raftfs_seen.release != ''

- name: Select the most reliable cluster status
  ansible.builtin.set_fact:
    raftfs_status: "{{ raftfs_best_answer }}"
    raftfs_is_formed: "{{ raftfs_best_answer.format | default(0) > 0
      or 'founder' in ansible_play_hosts | map('extract', hostvars, ['raftfs_seen', 'data']) | flatten }}"
    raftfs_down: "{{ raftfs_excluded | raftfs_absent(raftfs_best_answer, raftfs_seen.closed) }}"
  run_once: true

- name: Determine the membership of this node
  ansible.builtin.set_fact:
    raftfs_has_data: "{{ 'node.json' in raftfs_seen.data }}"
    raftfs_switches_format: "{{ raftfs_node_settings.auto_switch | default(true) | bool }}"
    raftfs_answer: "{{ raftfs_asked.status | default({}) }}"
    raftfs_role_now: "{{ raftfs_roles[raftfs_me.id] | default('') }}"
    raftfs_has_moved: "{{ raftfs_me.id in raftfs_members | raftfs_moved(raftfs_status) }}"
  vars:
    raftfs_roles: "{{ raftfs_status.members | default([]) | items2dict(key_name='id', value_name='role') }}"
