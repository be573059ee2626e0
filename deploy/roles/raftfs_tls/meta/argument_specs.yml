---
argument_specs:
  main:
    short_description: Certificates of a raftfs cluster
    description:
      - Makes a CA and certificates on the controller with `raftfs certs`, and installs them on the machines.
      - The key of the CA stays on the controller.
    options:
      raftfs_tls_dir:
        type: path
        default: "{{ inventory_dir }}/pki"
        description: >-
          Folder on the controller with ca.crt and, for each member, ID.crt and ID.key, for each frontend
          frontend-HOST.crt and frontend-HOST.key; in the same way s3-HOST, webdav-HOST, backup-HOST, replicator-HOST and
          mount-HOST for the hosts of raftfs_s3, raftfs_webdav, raftfs_backups, raftfs_replicators and raftfs_clients.
          Keep it safe, and out of version control.
      raftfs_tls_make:
        type: bool
        default: true
        description: Make what is missing there. If false, the files come from a CA of your own, with the same names.
      raftfs_tls_command:
        type: str
        default: raftfs
        description: The raftfs command on the controller.
      raftfs_tls_ca_name:
        type: str
        default: "{{ raftfs_cluster_id }} CA TIME"
        description: Name of a CA that is made. No two CAs of a cluster may have the same one.
      raftfs_tls_days:
        type: int
        default: 365
        description: For how many days a new certificate is valid.
      raftfs_tls_days_left_min:
        type: int
        default: 30
        description: A certificate that is valid for less than so many days is issued again by any run.
      raftfs_tls_hosts:
        type: list
        elements: str
        default: []
        description: More names and IP addresses for this machine's certificates, besides its own name and address.
      raftfs_tls_renew:
        type: bool
        default: false
        description: Issue all certificates again; rotate_certs.yml sets it.
      raftfs_tls_new_ca:
        type: bool
        default: false
        description: For rotate_certs.yml. Make a new CA, too, and take everything from the old one to it without an outage.
