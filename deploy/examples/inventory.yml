---
# An inventory in one file, for the collection. Copy it into a directory of your own: the playbooks create the cluster's
# secrets next to it. All variables are documented in roles/*/meta/argument_specs.yml.
all:
  vars:
    raftfs_cluster_id: files # cannot be changed later
    raftfs_wheel: "{{ inventory_dir }}/../wheels/raftfs-VERSION-py3-none-any.whl" # the version of the collection
  children:
    raftfs_nodes:
      hosts:
        n1: {ansible_host: 192.0.2.11}
        n2: {ansible_host: 192.0.2.12}
        n3: {ansible_host: 192.0.2.13}
    # The other groups are optional.
    raftfs_frontends:
      hosts:
        f1: {ansible_host: 192.0.2.21}
    raftfs_s3:
      hosts:
        f1: {}
    raftfs_backups:
      hosts:
        f1: {}
