---
# A second site for example-3, whose inventory stays as it is (docs/operations/replication.md). The addresses are from a range for
# documentation (RFC 5737): put in your own.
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

    # Two, of which one works at a time, on any machines of this site. They keep nothing.
    raftfs_replicators:
      hosts:
        r1:
        r2:
