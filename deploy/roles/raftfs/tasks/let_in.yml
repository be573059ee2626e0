---
# Registers the credentials of the services in this run, whose tokens the preflight has compared with the controller's.
# remount.yml does the same for mounts.
- name: Register tokens and certificates
  ansible.legacy.raftfs_tokens:
    command: "{{ raftfs_command }}"
    grants: "{{ raftfs_grants }}"
    tokens: "{{ dict(raftfs_token_files | map('basename') | map('splitext') | map('first') | zip(query('ansible.builtin.file', *raftfs_token_files))) }}"
  environment: "{{ raftfs_environment }}"
  delegate_to: "{{ raftfs_live_host if raftfs_seen is defined else groups['raftfs_nodes'][0] }}"
  run_once: true
  when: not raftfs_insecure | bool and raftfs_grants | length > 0 and raftfs_is_up | bool and not (ansible_check_mode and raftfs_seen.release == '')
  vars:
    raftfs_tls_mine: node
    raftfs_grants: "{{ ansible_play_hosts | raftfs_service_grants(groups) }}"
    raftfs_token_files: "{{ [raftfs_tls_dir ~ '/'] | product(raftfs_grants | reject('match', 'backup-|replicator-'), ['.token'])
      | map('join') | select('file') | list }}"
