---
# The settings of the cluster; roles/*/meta/argument_specs.yml has all there are.

# A name that no other cluster has. It stays for ever.
raftfs_cluster_id: files

# The program: `pip wheel --wheel-dir deploy/wheels .` makes it in a work tree. Its version is the release.
raftfs_wheel: "{{ inventory_dir }}/../../wheels/raftfs-0.2.0-py3-none-any.whl"

# A folder with the wheels that it needs, for machines that reach no package index: the same command makes them, under the
# Python version that the machines have. Without it, each machine asks its index.
# raftfs_wheelhouse: "{{ inventory_dir }}/../../wheels"

# The disk of the data, if it has one of its own: nothing starts while it is not mounted.
# raftfs_data_mount: /var/lib/raftfs

# Keys for node.toml (docs/reference/configuration.md):
# raftfs_node_settings:
#   log_level: INFO
