---
# Checks the services of each machine. Sets raftfs_wrong_here, a list of problems in words, and the groups raftfs_now_silent
# (no connection by ssh) and raftfs_now_answering (nodes on which the command can ask the cluster).
- name: Check the services, the firewall and the raftfs command
  ansible.builtin.shell:  # noqa: command-instead-of-module
    cmd: >-
      systemctl is-active {{ raftfs_services | join(' ') }};
      nft list table inet raftfs > /dev/null 2>&1 && echo filtered || echo open;
      test -x {{ raftfs_command | quote }} && echo installed || echo missing
  register: raftfs_found
  changed_when: false
  failed_when: false
  check_mode: false

- name: Record service problems
  ansible.builtin.set_fact:
    raftfs_wrong_here: "{{ [raftfs_silent] if raftfs_found.unreachable | default(false) else raftfs_stopped + raftfs_open }}"
  vars:
    raftfs_silent: "{{ inventory_hostname }} is unreachable over SSH: {{ raftfs_found.msg | default('') }}"
    raftfs_stopped: "{{ raftfs_services | zip(raftfs_found.stdout_lines | default([])) | rejectattr(1, 'equalto', 'active')
      | map('raftfs_stopped', inventory_hostname) }}"
    # raftfs-firewall.service stays active if another program deletes all rules, so the table itself is checked.
    raftfs_open: "{{ ['The nftables table `inet raftfs` is missing on ' ~ inventory_hostname ~ ', so the peer port is open to any host.
      To restore it, run `systemctl reload raftfs-firewall` on the host, or run site.yml.']
      if 'raftfs-firewall' in raftfs_services and 'open' in raftfs_found.stdout_lines | default([]) else [] }}"

- name: Group the hosts by reachability
  ansible.builtin.group_by:
    key: "raftfs_now_{{ 'silent' if raftfs_found.unreachable | default(false) else 'answering'
      if inventory_hostname in groups['raftfs_nodes'] and 'installed' in raftfs_found.stdout_lines else 'other' }}"
  changed_when: false
