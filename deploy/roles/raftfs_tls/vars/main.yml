---
# The certificates of a machine. ``file``: its name on the machine (node.crt, frontend.crt, s3.crt, ...); ``name``: the name
# for which it is issued, and its file on the controller. A certificate for raftfs-frontend lets a frontend tell the nodes
# which certificate its client has shown. Backups, replicators and mounts accept no connections, so their certificates
# contain no host names: with the host name of a member on the same machine, they could be used in its place.
raftfs_tls_parts: >-
  {{ ([{'file': 'node', 'name': raftfs_id}] if inventory_hostname in groups['raftfs_nodes'] | default([]) else [])
  + ([{'file': 'frontend', 'name': 'frontend-' ~ inventory_hostname, 'names': ['raftfs-frontend']}]
     if inventory_hostname in groups['raftfs_frontends'] | default([]) else [])
  + ([{'file': 's3', 'name': 's3-' ~ inventory_hostname}] if inventory_hostname in groups['raftfs_s3'] | default([]) else [])
  + ([{'file': 'webdav', 'name': 'webdav-' ~ inventory_hostname}]
     if inventory_hostname in groups['raftfs_webdav'] | default([]) else [])
  + ([{'file': 'backup', 'name': 'backup-' ~ inventory_hostname, 'hosts': []}]
     if inventory_hostname in groups['raftfs_backups'] | default([]) else [])
  + ([{'file': 'replicator', 'name': 'replicator-' ~ inventory_hostname, 'hosts': []}]
     if inventory_hostname in groups['raftfs_replicators'] | default([]) else [])
  + ([{'file': 'mount', 'name': 'mount-' ~ inventory_hostname, 'hosts': []}]
     if inventory_hostname in groups['raftfs_clients'] | default([]) else []) }}
raftfs_tls_names: "{{ ([raftfs_address, inventory_hostname] + raftfs_tls_hosts) | map('raftfs_host_name') | unique }}"

# The trusted CAs: the present one and, while it is being replaced, also the next or the previous one.
raftfs_tls_trusted: "{{ ['ca.crt', 'next/ca.crt', 'previous/ca.crt'] | map('regex_replace', '^', raftfs_tls_dir ~ '/')
  | select('file') }}"
