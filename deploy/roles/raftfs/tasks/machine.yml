---
# Checks on the machines, before anything is changed there.
- name: Record the controller's time and the hosts of this run
  ansible.builtin.set_fact:
    raftfs_time_before_s: "{{ now().timestamp() }}"
    raftfs_hosts_in_run: "{{ ansible_play_hosts_all }}"
  run_once: true

- name: Gather host facts and test connectivity to the members
  ansible.legacy.raftfs_look:
    address: "{{ raftfs_address }}"
    has_peers: "{{ 'raftfs_nodes' in group_names and groups['raftfs_nodes'] | length > 1 }}"
    port: "{{ raftfs_client_port }}"
    names: "{{ raftfs_members | map(attribute='address') | list + raftfs_client_sources | raftfs_no_networks }}"
    packages: "{{ raftfs_packages_here }}"
    tls_dir: "{{ raftfs_tls_on_machine }}"
    addresses: "{{ raftfs_members | rejectattr('host', 'equalto', inventory_hostname) | raftfs_targets }}"
    root: "{{ raftfs_root }}"
    release: "{{ raftfs_release }}"
    wheel: "{{ raftfs_wheel_sha256 }}"
    python: "{{ raftfs_python }}"
    config: "{{ raftfs_etc }}/node.toml"
    data_dir: "{{ raftfs_data_dir }}"
    data_mount: "{{ raftfs_data_mount if 'raftfs_nodes' in group_names else '' }}"
    backup_dir: "{{ raftfs_backup_dir }}"
  register: raftfs_seen
  ignore_unreachable: true
  any_errors_fatal: false # or the play would end without the advice below

- name: Read the controller's clock again
  ansible.builtin.set_fact:
    raftfs_time_after_s: "{{ now().timestamp() }}"
  run_once: true

- name: Require that all hosts are reachable
  ansible.builtin.assert:
    that: raftfs_dead | length == 0
    fail_msg: >-
      No changes were made. Cannot inspect {{ raftfs_dead | join(', ') }}; see above. To maintain the other hosts, add
      --limit '!{{ raftfs_dead | join(',!') }}'. If a member is permanently lost, run replace_node.yml or remove_node.yml.
    quiet: true
  run_once: true
  vars:
    raftfs_dead: "{{ ansible_play_hosts_all | map('extract', hostvars) | rejectattr('raftfs_seen.time_s', 'defined')
      | map(attribute='inventory_hostname') | list }}"

- name: Check the operating system, Python and the network
  ansible.builtin.assert:
    that: raftfs_problems | length == 0
    fail_msg: "{{ raftfs_problems | join('\n') }}"
    quiet: true
  vars:
    raftfs_problems: "{{ raftfs_seen | raftfs_host_problems(inventory_hostname, raftfs_python, raftfs_client_sources)
      + raftfs_members | raftfs_network_problems(inventory_hostname,
        dict(ansible_play_hosts | zip(ansible_play_hosts | map('extract', hostvars, 'raftfs_seen')))) }}"

- name: Require a choice of the interface for servers without access control
  ansible.builtin.fail:
    msg: >-
      On {{ inventory_hostname }}, {{ raftfs_address }} resolves to loopback or belongs to no interface. Without TLS and
      access control, the servers do not listen on all interfaces by default. Set raftfs_listen.
  when:
    - raftfs_insecure | bool and raftfs_listen == '' and raftfs_seen.listen != raftfs_address
    - group_names | intersect(['raftfs_nodes', 'raftfs_frontends', 'raftfs_s3', 'raftfs_webdav']) | length > 0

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
