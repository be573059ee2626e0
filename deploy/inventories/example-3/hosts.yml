---
# Three members and a frontend. The addresses are placeholders (RFC 5737); replace them with your own.
all:
  vars:
    # The SSH user for Ansible. It must be able to become root.
    ansible_user: admin
  children:
    # The cluster members. Use an odd number: three tolerate one failure, five tolerate two. The inventory name of a
    # host becomes its permanent node ID, unless you set raftfs_id.
    raftfs_nodes:
      hosts:
        n1:
          ansible_host: 192.0.2.11
        n2:
          ansible_host: 192.0.2.12
        n3:
          ansible_host: 192.0.2.13
          # The address that other hosts use to reach this node, if it differs from ansible_host:
          # raftfs_address: 198.51.100.13

    # Any number of stateless frontends. They can share hosts with the nodes.
    raftfs_frontends:
      hosts:
        f1:
          ansible_host: 192.0.2.21

    # Any number of S3 gateways, on any of these hosts. On a node's host, a gateway can read the node's data directly:
    # raftfs_s3:
    #   hosts:
    #     f1:
    #     n1:
    #       raftfs_s3_local_reads: true

    # WebDAV gateways, for network drives:
    # raftfs_webdav:
    #   hosts:
    #     f1:

    # Hosts that mount the cluster as a filesystem (FUSE):
    # raftfs_clients:
    #   hosts:
    #     web1:
    #       ansible_host: 192.0.2.41
    #       raftfs_mount_dir: /mnt/raftfs
