---
# The rules are in a table of their own, so that other rules on this machine stay as they are. They contain addresses, not
# names: they are loaded before the network is up, and a name that cannot be resolved would keep the node from starting.
- name: Resolve the addresses of the members
  ansible.builtin.command:
    argv: [getent, ahosts, "{{ item }}"]
  loop: "{{ raftfs_members | map(attribute='address') }}"
  register: raftfs_looked_up
  changed_when: false
  check_mode: false

- name: Write the firewall rules
  ansible.builtin.template:
    src: nftables.conf.j2
    dest: "{{ raftfs_etc }}/nftables.conf"
    owner: root
    group: root
    mode: "0644"
    validate: /usr/sbin/nft --check --file %s
  vars:
    raftfs_member_addresses: >-
      {{ raftfs_looked_up.results | map(attribute='stdout_lines') | flatten | map('split') | map('first') | unique | sort }}
    raftfs_client_addresses: >-
      {{ raftfs_client_sources | reject('in', raftfs_named_sources.results | map(attribute='item') | list) | list
      + raftfs_named_sources.results | map(attribute='stdout_lines') | flatten | map('split') | map('first') | unique | sort }}
  register: raftfs_rules

- name: Create the drop-in directory for nftables.service
  ansible.builtin.file:
    path: /etc/systemd/system/nftables.service.d
    state: directory
    owner: root
    group: root
    mode: "0755"

- name: Write the firewall unit and the nftables.service drop-in
  ansible.builtin.template:
    src: "{{ item.src }}"
    dest: /etc/systemd/system/{{ item.dest }}
    owner: root
    group: root
    mode: "0644"
  loop:
    - {src: raftfs-firewall.service.j2, dest: raftfs-firewall.service}
    - {src: follow-nftables.conf.j2, dest: nftables.service.d/raftfs.conf}
  loop_control:
    label: "{{ item.dest }}"
  register: raftfs_firewall_units

- name: Check whether the firewall rules are loaded
  ansible.builtin.command:
    argv: [/usr/sbin/nft, list, table, inet, raftfs]
  register: raftfs_table
  changed_when: false
  failed_when: false
  check_mode: false

- name: Load the firewall rules
  ansible.builtin.systemd_service:
    name: raftfs-firewall.service
    enabled: true
    state: "{{ 'reloaded' if raftfs_rules is changed or raftfs_table.rc != 0 else 'started' }}"
    daemon_reload: "{{ raftfs_firewall_units is changed }}"
  when: not (ansible_check_mode and raftfs_firewall_units is changed)
