---
# The rules are in a table of their own, so that other rules on this machine stay as they are. They contain addresses, not
# names: they are loaded before the network is up, and a name that cannot be resolved would keep the node from starting.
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
      {{ raftfs_members | map(attribute='address') | map('extract', raftfs_seen.resolved) | flatten | unique | sort }}
    raftfs_named_sources: "{{ raftfs_client_sources | raftfs_no_networks }}"
    raftfs_client_addresses: >-
      {{ raftfs_client_sources | reject('in', raftfs_named_sources) | list
      + raftfs_named_sources | map('extract', raftfs_seen.resolved) | flatten | unique | sort }}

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

# Even if no file has changed: an interrupted run may have written them. Loading is atomic.
- name: Load the firewall rules
  ansible.builtin.shell:  # noqa: risky-shell-pipe
    cmd: |
      set -eu
      state() { /usr/sbin/nft list table inet raftfs || echo missing; systemctl show -p ActiveState -p UnitFileState raftfs-firewall; }
      before=$(state)
      {% if ansible_check_mode %}
      case $before in *missing* | *=inactive* | *=disabled*) echo changed; esac
      {% else %}
      case $(systemctl show -p NeedDaemonReload raftfs-firewall nftables) in *=yes*) systemctl daemon-reload; esac
      systemctl --quiet is-enabled raftfs-firewall || systemctl enable raftfs-firewall
      systemctl start raftfs-firewall
      systemctl reload raftfs-firewall
      [ "$before" = "$(state)" ] || echo changed
      {% endif %}
  register: raftfs_loaded
  changed_when: "'changed' in raftfs_loaded.stdout_lines"
  check_mode: false
