---
# The certificates of a machine. ``file``: its name on the machine (node.crt, frontend.crt, s3.crt, ...); ``name``: the name
# for which it is issued, and its file on the controller. A certificate for raftfs-frontend lets a frontend tell the nodes
# which certificate its client has shown.
raftfs_tls_parts: >-
  {{ ([{'file': 'node', 'name': raftfs_id}] if inventory_hostname in groups['raftfs_nodes'] | default([]) else [])
  + ([{'file': 'frontend', 'name': 'frontend-' ~ inventory_hostname, 'names': ['raftfs-frontend']}]
     if inventory_hostname in groups['raftfs_frontends'] | default([]) else [])
  + ([{'file': 's3', 'name': 's3-' ~ inventory_hostname}] if inventory_hostname in groups['raftfs_s3'] | default([]) else [])
  + ([{'file': 'webdav', 'name': 'webdav-' ~ inventory_hostname}]
     if inventory_hostname in groups['raftfs_webdav'] | default([]) else [])
  + ([{'file': 'backup', 'name': 'backup-' ~ inventory_hostname}]
     if inventory_hostname in groups['raftfs_backups'] | default([]) else [])
  + ([{'file': 'replicator', 'name': 'replicator-' ~ inventory_hostname}]
     if inventory_hostname in groups['raftfs_replicators'] | default([]) else [])
  + ([{'file': 'mount', 'name': 'mount-' ~ inventory_hostname}]
     if inventory_hostname in groups['raftfs_clients'] | default([]) else []) }}
# A member that is about to move still serves at the address in its present configuration.
raftfs_tls_names: "{{ ([raftfs_address, inventory_hostname, raftfs_local_address] + raftfs_service_addresses + raftfs_tls_hosts
  + raftfs_seen.configured.urls | default([]) | map('urlsplit', 'hostname') | reject('equalto', raftfs_address | lower) | list)
  | map('raftfs_host_name') | unique }}"

# What a host needs and what it has, and the settings for all hosts: see action_plugins/raftfs_secrets.py.
raftfs_tls_needs:
  name: "{{ inventory_hostname }}"
  parts: "{{ raftfs_tls_parts }}"
  names: "{{ raftfs_tls_names }}"
  days: "{{ raftfs_tls_days }}"
  days_left_min: "{{ raftfs_tls_days_left_min }}"
  installed: "{{ raftfs_seen.credentials | default({}) }}"
  root_tokens: "{{ raftfs_seen.configured.root_tokens | default([]) }}"
  needs_backup_key: "{{ 'raftfs_nodes' in group_names and not raftfs_backup_recipients
    and 'backup_recipients' not in raftfs_node_settings }}"
  backup_recipients: "{{ raftfs_seen.configured.backup_recipients | default([]) }}"
  mount_grant: "{{ raftfs_mount_grant.role }}:{{ raftfs_mount_grant.prefix }}"
  is_prometheus: "{{ 'raftfs_prometheus' in group_names }}"
  prometheus_tokens: "{{ (raftfs_prometheus_digest.stdout | default('')).split()[:1] }}"
raftfs_tls_settings:
  directory: "{{ raftfs_tls_dir }}"
  make: "{{ raftfs_tls_make | bool }}"
  command: "{{ raftfs_tls_command }}"
  ca_name: "{{ raftfs_tls_ca_name }}"
  renew: "{{ raftfs_tls_renew | bool }}"
  step: "{{ raftfs_tls_step | default('') if raftfs_tls_new_ca | default(false) | bool else '' }}"
  replace: "{{ raftfs_replace_secrets.split(',') | map('trim') | select | list }}"
  root_sha256: "{{ raftfs_root_sha256 if raftfs_root_token else '' }}"
  has_members: "{{ ansible_play_hosts | intersect(groups['raftfs_nodes']) | length > 0 }}"
