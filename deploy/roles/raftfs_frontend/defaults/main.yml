---
# These variables are documented in meta/argument_specs.yml.
raftfs_frontend_port: 7400
raftfs_frontend_listen: ""
raftfs_frontend_public_url: ""
raftfs_frontend_trusted_proxies: []
raftfs_frontend_workers: 0
raftfs_frontend_settings: {}
