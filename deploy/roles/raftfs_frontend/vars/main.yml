---
raftfs_frontend_bind: "{{ raftfs_listen_by_service.frontend | raftfs_join_address(raftfs_frontend_port) }}"
