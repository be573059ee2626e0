---
# Checks on the machines, before anything is changed there.
- name: Read the controller's clock
  ansible.builtin.set_fact:
    raftfs_time_before_s: "{{ now().timestamp() }}"

- name: Gather host facts and test connectivity to the members
  raftfs_look:
    addresses: "{{ raftfs_members | rejectattr('host', 'equalto', inventory_hostname) | raftfs_targets }}"
    root: "{{ raftfs_root }}"
    release: "{{ raftfs_release }}"
    wheel: "{{ raftfs_wheel_file.stat.checksum }}"
    python: "{{ raftfs_python }}"
    config: "{{ raftfs_etc }}/node.toml"
    data_dir: "{{ raftfs_data_dir }}"
  register: raftfs_seen

- name: Read the controller's clock again
  ansible.builtin.set_fact:
    raftfs_time_after_s: "{{ now().timestamp() }}"

- name: Require a supported operating system
  ansible.builtin.assert:
    that:
      - raftfs_seen.is_debian | bool
      - raftfs_seen.has_systemd | bool
      - raftfs_seen.python is version('3.11', '>=')
    fail_msg: >-
      {{ inventory_hostname }} must run Debian 12 or later, or Ubuntu 24.04 or later, with systemd and Python 3.11 or
      later. It runs {{ raftfs_seen.system }} with Python {{ raftfs_seen.python }}.
    quiet: true

- name: Require the configured Python interpreter
  ansible.builtin.assert:
    that: raftfs_seen.has_python | bool
    fail_msg: "{{ raftfs_python }} was not found on {{ inventory_hostname }}. Install it, or set raftfs_python."
    quiet: true

- name: Check that all member addresses are reachable
  ansible.builtin.assert:
    that: raftfs_seen.silent | length == 0
    fail_msg: "{{ inventory_hostname }} cannot reach {{ raftfs_seen.silent | join(', ') }}."
    quiet: true

# Otherwise, nodes that are started would wait for ever: for a quorum, or in a new cluster for all members.
- name: Check that --limit does not exclude nodes needed to start the cluster
  ansible.builtin.assert:
    that: raftfs_left_out | length == 0
      or 2 * (raftfs_elsewhere | length - raftfs_left_out | length + raftfs_with_data | length) > raftfs_members | length
    fail_msg: >-
      --limit excludes {{ raftfs_left_out | map(attribute='host') | join(', ') }}, where no node is running. A new
      cluster needs all members to start, and an existing cluster needs a majority. Run this playbook without --limit
      first.
    quiet: true
  vars:
    raftfs_elsewhere: "{{ raftfs_members | rejectattr('host', 'in', ansible_play_hosts_all) | list }}"
    raftfs_left_out: "{{ raftfs_elsewhere | raftfs_not_running(raftfs_seen.refused) }}"
    raftfs_with_data: "{{ ansible_play_hosts | map('extract', hostvars, 'raftfs_seen') | map(attribute='identity') | select | list }}"

- name: Check the clock skew
  ansible.builtin.assert:
    that:
      - raftfs_seen.time_s | float >= raftfs_time_before_s | float - raftfs_clock_apart_s_max | float
      - raftfs_seen.time_s | float <= raftfs_time_after_s | float + raftfs_clock_apart_s_max | float
    fail_msg: >-
      The clocks of {{ inventory_hostname }} and the controller are more than {{ raftfs_clock_apart_s_max }} s apart.
      The host reported {{ raftfs_seen.time_s }} while the controller's time was between {{ raftfs_time_before_s }} and
      {{ raftfs_time_after_s }}.
    quiet: true

- name: Get the time synchronization status
  ansible.builtin.command:
    argv: [/usr/bin/timedatectl, show, --property=NTPSynchronized, --value]
  register: raftfs_time_sync
  changed_when: false
  check_mode: false
  when: raftfs_check_time_sync | bool

- name: Require a synchronized clock
  ansible.builtin.assert:
    that: raftfs_time_sync.stdout == 'yes'
    fail_msg: >-
      The clock of {{ inventory_hostname }} is not synchronized; run `timedatectl` on it for details. Install
      systemd-timesyncd or chrony. In a container, which uses the clock of its host, set raftfs_check_time_sync=false.
    quiet: true
  when: raftfs_check_time_sync | bool

- name: Resolve the host names in raftfs_client_sources
  ansible.builtin.command:
    argv: [getent, ahosts, "{{ item }}"]
  loop: "{{ raftfs_client_sources | raftfs_no_networks }}"
  register: raftfs_named_sources
  changed_when: false
  failed_when: false
  check_mode: false

- name: Check that all client sources resolve
  ansible.builtin.assert:
    that: raftfs_no_sources | length == 0
    fail_msg: >-
      raftfs_client_sources contains invalid entries: {{ raftfs_no_sources | join(', ') }}. Use IP addresses, networks,
      ranges (first-last), or host names that {{ inventory_hostname }} can resolve.
    quiet: true
  vars:
    raftfs_no_sources: "{{ raftfs_named_sources.results | rejectattr('rc', 'equalto', 0) | map(attribute='item') }}"
