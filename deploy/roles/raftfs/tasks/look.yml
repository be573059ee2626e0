---
# Sets raftfs_seen: see library/raftfs_look.py.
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
    python: "{{ raftfs_python or raftfs_python_archive | raftfs_shipped_python(raftfs_root) }}"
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
