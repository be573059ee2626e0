---
# A standby cluster for example-3, whose own inventory needs no changes (docs/operations/replication.md). The addresses
# are placeholders (RFC 5737); replace them with your own.
all:
  vars:
    ansible_user: admin
  children:
    raftfs_nodes:
      hosts:
        r1:
          ansible_host: 192.0.2.31
        r2:
          ansible_host: 192.0.2.32
        r3:
          ansible_host: 192.0.2.33

    # Two stateless replicators, on any hosts of this site. Only one is active at a time.
    raftfs_replicators:
      hosts:
        r1:
        r2:
