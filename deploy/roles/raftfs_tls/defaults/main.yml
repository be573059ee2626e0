---
# These variables are documented in meta/argument_specs.yml.
raftfs_tls_dir: "{{ inventory_dir }}/pki"
raftfs_tls_make: true
raftfs_tls_command: raftfs
raftfs_tls_ca_name: "{{ raftfs_cluster_id }} CA {{ now(utc=true, fmt='%Y-%m-%d %H:%M:%S') }}"
raftfs_tls_days: 365
raftfs_tls_days_left_min: 30
raftfs_tls_hosts: []
raftfs_tls_renew: false
