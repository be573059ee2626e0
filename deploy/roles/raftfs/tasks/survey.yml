---
# Finds out what exists already. Sets raftfs_has_data, for this machine; raftfs_status, the status that the cluster reports,
# or {}; raftfs_is_formed; raftfs_role_now: leader, follower, learner, or empty if this node is no member; and
# raftfs_has_moved: true if the cluster has another address for this node.
- name: Get the cluster status
  ansible.builtin.command:
    argv: ["{{ raftfs_command }}", cluster, status, --json, --timeout, "5"]
  environment: "{{ raftfs_environment }}"
  register: raftfs_asked
  changed_when: false
  failed_when: false
  check_mode: false

- name: Record the cluster status
  ansible.builtin.set_fact:
    raftfs_has_data: "{{ 'node.json' in raftfs_seen.data }}"
    raftfs_is_founder: "{{ 'founder' in raftfs_seen.data }}"
    raftfs_answer: "{{ raftfs_asked.stdout | from_json if raftfs_asked.rc | default(1) == 0 else {} }}"

- name: Select the most reliable cluster status
  ansible.builtin.set_fact:
    raftfs_status: "{{ raftfs_answers | selectattr('quorum') | first | default(raftfs_answers | first | default({})) }}"
    raftfs_is_formed: "{{ raftfs_answers | selectattr('format') | length > 0
      or ansible_play_hosts | map('extract', hostvars, 'raftfs_is_founder') | select('true') | length > 0 }}"
  vars:
    raftfs_answers: "{{ ansible_play_hosts | map('extract', hostvars, 'raftfs_answer') | select | list }}"

- name: Determine the membership of this node
  ansible.builtin.set_fact:
    raftfs_role_now: "{{ raftfs_roles[raftfs_me.id] | default('') }}"
    raftfs_has_moved: "{{ raftfs_me.id in raftfs_members | raftfs_moved(raftfs_status) }}"
  vars:
    raftfs_roles: "{{ raftfs_status.members | default([]) | items2dict(key_name='id', value_name='role') }}"
