---
# Two data nodes and a witness (docs/operations/witness.md). The addresses are placeholders (RFC 5737); replace them with
# your own.
all:
  vars:
    # The SSH user for Ansible. It must be able to become root.
    ansible_user: admin
  children:
    raftfs_nodes:
      hosts:
        # The data nodes. Each stores all files.
        n1:
          ansible_host: 192.0.2.61
        n2:
          ansible_host: 192.0.2.62
        # The witness: a third, separate machine with a small disk. It votes, and stores all names and small files. It
        # stores large files only if they are written while a data node is down.
        n3:
          ansible_host: 192.0.2.63
          raftfs_witness: true

    # Run frontends and gateways on the data nodes, so that file data does not pass through the witness.
    raftfs_frontends:
      hosts:
        n1:
        n2:
