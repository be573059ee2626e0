---
# Cluster settings. All variables are documented in roles/*/meta/argument_specs.yml.

# A unique name for the cluster. It cannot be changed later.
raftfs_cluster_id: files

# The raftfs release to install. In the repository, `make wheels` builds it, and the hosts' Python beside it.
raftfs_wheel: "{{ inventory_dir }}/../../wheels/raftfs-0.8.0-py3-none-any.whl"

# For hosts without access to a package index: a directory with the wheels of all dependencies. The same command builds
# them. By default, each host downloads them from its package index.
# raftfs_wheelhouse: "{{ inventory_dir }}/../../wheels"

# The mount point of a dedicated data disk. The node does not start until the disk is mounted.
# raftfs_data_mount: /var/lib/raftfs

# Buckets, S3 keys and cluster settings (docs/how-to/apply.md), and the secrets of those keys:
# raftfs_apply_file: "{{ inventory_dir }}/../example-store.toml"
# raftfs_apply_secrets:
#   APP_SECRET: "{{ vault_app_secret }}"

# Single sign-on (docs/how-to/single-sign-on.md). The bindings that grant permissions belong in raftfs_apply_file.
# raftfs_providers:
#   - name: company
#     issuer: https://login.example.org
#     client_id: raftfs
#     scopes: [openid, profile, groups]
# raftfs_provider_secrets:
#   company: "{{ vault_client_secret }}"

# Additional settings for node.toml (docs/reference/configuration.md):
# raftfs_node_settings:
#   log_level: INFO
