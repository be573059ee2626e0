---
# Cluster settings. All variables are documented in roles/*/meta/argument_specs.yml.

# Must differ from the ID of the source cluster, and cannot be changed later.
raftfs_cluster_id: files-b

raftfs_wheel: "{{ inventory_dir }}/../../wheels/raftfs-0.8.0-py3-none-any.whl"

# The source cluster: the URLs of its members, its CA certificate, and a token created on it with
# `raftfs token create second-site admin:/ --secret-to FILE`.
raftfs_other_urls: ["https://192.0.2.11:7401", "https://192.0.2.12:7401", "https://192.0.2.13:7401"]
raftfs_other_ca: "{{ inventory_dir }}/../example-3/.pki/ca.crt"
raftfs_other_token: "{{ inventory_dir }}/../example-3/.pki/second-site.token"

# Paths to replicate (default: everything):
# raftfs_follow_paths: [/team, /shared]

# Additional options for `raftfs replicate run` (docs/operations/replication.md):
# raftfs_follow_options: ["--rate=08:00-18:00=5M", --without=quotas]
