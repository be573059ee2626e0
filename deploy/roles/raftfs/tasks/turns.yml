---
# Sets raftfs_turn for each member: see filter_plugins/raftfs_restarts.py.
- name: Check whether the node needs a restart
  ansible.builtin.import_tasks: wanted.yml
  vars:
    raftfs_service: node

# New certificates, firewall rules or a rebuilt release may already have repaired the cluster.
- name: Get the cluster status
  ansible.legacy.raftfs_status:
    command: "{{ raftfs_command }}"
    urls: "{{ ([raftfs_local_url] + raftfs_local_urls) | unique }}"
    patience_s: "{{ raftfs_outage_s_min }}"
  environment: "{{ raftfs_environment }}"
  register: raftfs_asked
  failed_when: not raftfs_asked.is_known
  when: raftfs_wanted.is_running | bool and not ansible_check_mode

- name: Determine the restart order
  ansible.builtin.set_fact:
    raftfs_down: "{{ raftfs_down_now }}"
    raftfs_turn: "{{ raftfs_status_now | raftfs_turn(raftfs_me.id, raftfs_wanted, raftfs_down_now) }}"
  vars:
    raftfs_status_now: "{{ raftfs_status if ansible_check_mode else raftfs_best_answer }}"
    raftfs_down_now: "{{ raftfs_excluded | raftfs_absent(raftfs_status_now, raftfs_seen.closed) }}"

# Frontends and gateways must not get a release before the nodes.
- name: Stop an upgrade that would cost the quorum
  ansible.builtin.import_tasks: postponed.yml
  when: raftfs_seen.wheel != raftfs_wheel_sha256
