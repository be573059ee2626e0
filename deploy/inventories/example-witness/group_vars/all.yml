---
# Cluster settings. example-3 shows more of them, and roles/*/meta/argument_specs.yml documents all.

# A unique name for the cluster. It cannot be changed later.
raftfs_cluster_id: files

# The raftfs release to install. In the repository, `make wheels` builds it, and the hosts' Python beside it.
raftfs_wheel: "{{ inventory_dir }}/../../wheels/raftfs-0.8.0-py3-none-any.whl"

# The mount point of a dedicated data disk or partition. Give the witness one, too: a long outage fills its disk.
# raftfs_data_mount: /var/lib/raftfs
