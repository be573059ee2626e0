---
# Five members, which tolerate two failures, and two redundant frontends. The addresses are placeholders (RFC 5737,
# RFC 3849); replace them with your own.
all:
  vars:
    ansible_user: admin
  children:
    raftfs_nodes:
      hosts:
        n1:
          ansible_host: 192.0.2.11
        n2:
          ansible_host: 192.0.2.12
        n3:
          ansible_host: 192.0.2.13
        n4:
          ansible_host: 192.0.2.14
        n5:
          ansible_host: 192.0.2.15
    raftfs_frontends:
      hosts:
        f1:
          ansible_host: 192.0.2.21
          # The certificate must include every host name that clients use.
          raftfs_tls_hosts: [files.example.org]
        f2:
          ansible_host: 192.0.2.22
          raftfs_tls_hosts: [files.example.org]
