---
# These variables are documented in meta/argument_specs.yml.
# Ansible reads every file below an inventory directory, and would take a token for a host name. It skips hidden ones.
raftfs_tls_dir: >-
  {%- set base = hostvars[groups['raftfs_nodes'][0]].inventory_dir -%}
  {%- set is_visible = (base ~ '/.pki') is not exists and (base ~ '/pki') is exists -%}
  {{ base }}/{{ 'pki' if is_visible else '.pki' }}
raftfs_tls_make: true
raftfs_tls_command: raftfs
raftfs_tls_ca_name: "{{ raftfs_cluster_id }} CA {{ now(utc=true, fmt='%Y-%m-%d %H:%M:%S') }}"
raftfs_tls_days: 365
raftfs_tls_days_left_min: 30
raftfs_tls_hosts: []
raftfs_tls_renew: false
