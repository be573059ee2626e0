---
raftfs_frontend_credentials: /run/credentials/raftfs-frontend.service
raftfs_frontend_bind: "{{ '[' ~ raftfs_frontend_listen ~ ']' if ':' in raftfs_frontend_listen else raftfs_frontend_listen }}\
  :{{ raftfs_frontend_port }}"
raftfs_frontend_url: "{{ 'http' if raftfs_insecure | bool else 'https' }}://{{ '[' ~ raftfs_address ~ ']' if ':' in raftfs_address
  else raftfs_address }}:{{ raftfs_frontend_port }}"
