---
# Compares the machines and the cluster with what the playbook may find there, according to its purpose (raftfs_expects).
- name: Check that immutable settings are unchanged
  ansible.builtin.assert:
    that: raftfs_changed | length == 0
    fail_msg: "{{ inventory_hostname }}: {{ raftfs_changed | join('\n') }}"
    quiet: true
  vars:
    raftfs_changed: "{{ raftfs_seen | raftfs_fixed_problems(raftfs_me.id, raftfs_cluster_id, raftfs_data_dir, raftfs_insecure | bool) }}"

- name: Check that the inventory matches the cluster membership
  ansible.builtin.assert:
    that: raftfs_differences | length == 0
    fail_msg: "{{ raftfs_differences | join('\n') }}"
    quiet: true
  run_once: true
  vars:
    raftfs_differences: "{{ raftfs_members | raftfs_membership_problems(raftfs_status) }}"
  when: raftfs_expects in ['site', 'upgrade', 'rotate'] and raftfs_status.format | default(0) != 0

- name: Prevent an empty node from starting in an existing cluster
  ansible.builtin.assert:
    that: raftfs_has_data | bool or not raftfs_is_formed
    fail_msg: >-
      {{ raftfs_me.id }} has no data in {{ raftfs_data_dir }}, but other members do. If its disk was lost, run
      replace_node.yml. If it is a new node, run add_node.yml. If its disk is not mounted, mount it.
    quiet: true
  when: raftfs_expects in ['site', 'upgrade', 'rotate']

- name: Check that raftfs_wheel matches the running release
  ansible.builtin.assert:
    that: raftfs_seen.wheel in ['', raftfs_wheel_sha256] or raftfs_joins | bool
    fail_msg: >-
      {{ raftfs_me.id }} has {{ raftfs_seen.release or 'a release that does not run' }}, but raftfs_wheel is a different release or build:
      {{ raftfs_wheel }}. To upgrade, run rolling_upgrade.yml.
    quiet: true
  vars: # a machine that joins may have another release from earlier use; it gets the right one then
    raftfs_joins: "{{ raftfs_expects == 'add' and raftfs_role_now in ['', 'learner']
      or raftfs_expects == 'replace' and inventory_hostname == raftfs_replace | default('') }}"
  when: raftfs_expects not in ['upgrade', 'reboot']

- name: Require an installed release to rotate certificates
  ansible.builtin.assert:
    that: raftfs_seen.is_made | bool and raftfs_seen.release != ''
    fail_msg: "{{ inventory_hostname }} has no release that runs. Run site.yml first."
    quiet: true
  when: raftfs_expects == 'rotate'

- name: Require a quorum
  ansible.builtin.assert:
    that: raftfs_status.quorum | default(false) | bool
    fail_msg: >-
      No node reports a quorum, which this playbook requires. Run doctor.yml for details. If most members have new
      addresses, stop their nodes, and run site.yml to start them at those addresses.
    quiet: true
  run_once: true
  when: raftfs_expects in ['add', 'replace', 'remove', 'move', 'reboot']

# Otherwise their firewalls or their CA would cut the excluded ones off, or those would still accept the old root token.
- name: Require all running members
  ansible.builtin.assert:
    that: raftfs_excluded | rejectattr('id', 'in', raftfs_down) | list | length == 0
    fail_msg: A change of the members, the CA or the root token concerns all members. --limit may exclude only those that are down.
    quiet: true
  run_once: true
  when: raftfs_expects in ['add', 'replace', 'remove', 'move'] or raftfs_replace_secrets is search('(^|,) *(all|ca[.]crt|root[.]token) *(,|$)')

- name: Require an empty data directory on new nodes
  ansible.builtin.assert:
    that: not raftfs_has_data or raftfs_role_now != ''
    fail_msg: >-
      {{ raftfs_me.id }} is not a member, but has data in {{ raftfs_data_dir }}. A new member must start with an empty
      data directory.
    quiet: true
  when: raftfs_expects == 'add'

- name: Check that raftfs_replace names a member
  ansible.builtin.assert:
    that:
      - raftfs_replace | default('') in ansible_play_hosts
      - raftfs_replaced_id in raftfs_status.members | map(attribute='id')
    fail_msg: >-
      raftfs_replace={{ raftfs_replace | default('') }} must name the one host in raftfs_nodes whose member was lost.
      The members are {{ raftfs_status.members | map(attribute='id') | join(', ') }}.
    quiet: true
  run_once: true
  vars:
    raftfs_replaced_id: "{{ [raftfs_replace] | raftfs_ids(hostvars) | first }}"
  when: raftfs_expects == 'replace'

- name: Require an empty data directory on the replacement node
  ansible.builtin.assert:
    that: not raftfs_has_data or raftfs_role_now == 'learner'
    fail_msg: >-
      {{ raftfs_me.id }} has data in {{ raftfs_data_dir }}. If raftfs cluster fsck reports that the data is intact,
      {{ 'start the node' if raftfs_seen.wheel in ['', raftfs_wheel_sha256] else 'run rolling_upgrade.yml to upgrade and start the node' }}.
      To replace a lost member, the node must be stopped and its data directory must be empty.
    quiet: true
  when: raftfs_expects == 'replace' and inventory_hostname == raftfs_replace

- name: Check the choice of the witness
  ansible.builtin.include_tasks: witness_ready.yml
  when: # in an existing cluster without a quorum, the current witness is unknown
    - raftfs_expects in ['site', 'add', 'replace'] and raftfs_witness_chosen | length > 0
    - raftfs_status.quorum | default(false) | bool or not raftfs_is_formed
