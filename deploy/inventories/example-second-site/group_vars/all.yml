---
# The settings of the cluster; roles/*/meta/argument_specs.yml has all there are.

# Another name than that of the first site. It stays for ever.
raftfs_cluster_id: files-b

raftfs_wheel: "{{ inventory_dir }}/../../wheels/raftfs-0.2.0-py3-none-any.whl"

# The first site: its members, its CA, and a token that `raftfs token create second-site admin:/ --file FILE` has made there.
raftfs_other_urls: ["https://192.0.2.11:7401", "https://192.0.2.12:7401", "https://192.0.2.13:7401"]
raftfs_other_ca: "{{ inventory_dir }}/../example-3/pki/ca.crt"
raftfs_other_token: "{{ inventory_dir }}/../example-3/pki/second-site.token"

# What is followed, if not everything:
# raftfs_follow_paths: [/team, /shared]

# More options of `raftfs follow` (docs/operations/replication.md):
# raftfs_follow_options: ["--rate=08:00-18:00=5M", --with=quotas]
