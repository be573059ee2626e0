---
- name: Prepare the other members
  ansible.builtin.include_tasks: handover.yml
  when: raftfs_turn | default('') in ['follower', 'leader'] and not ansible_check_mode

- name: Reboot the host
  ansible.builtin.reboot:
    reboot_timeout: "{{ raftfs_start_s_max }}"

# A replicator exits and restarts while neither site is a standby.
- name: Wait for the services
  ansible.builtin.command:  # noqa: command-instead-of-module
    argv: "{{ ['systemctl', 'is-active'] + raftfs_awaited }}"
  register: raftfs_states
  until: raftfs_states.stdout_lines | unique == ['active']
  retries: "{{ raftfs_settle_s_max | int // 2 }}"
  delay: 2
  changed_when: false
  when: raftfs_awaited | length > 0 and not ansible_check_mode
  vars:
    raftfs_awaited: "{{ raftfs_services | reject('equalto', 'raftfs-replicator') | list }}"

- name: Wait for this member to catch up
  ansible.builtin.import_tasks: settled.yml
  vars:
    raftfs_asked_url: "{{ raftfs_local_url }}"
  when: inventory_hostname in groups['raftfs_nodes'] and not ansible_check_mode
