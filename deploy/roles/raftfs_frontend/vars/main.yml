---
raftfs_frontend_bind: "{{ (raftfs_frontend_listen or raftfs_bind) | raftfs_join_address(raftfs_frontend_port) }}"
