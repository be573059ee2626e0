---
argument_specs:
  main:
    short_description: TLS certificates for a raftfs cluster
    description:
      - Creates a CA and certificates on the controller with `raftfs certs`, and installs them on the hosts.
      - The private key of the CA never leaves the controller.
    options:
      raftfs_tls_dir:
        type: path
        description: >-
          Directory on the controller that contains ca.crt, and a NAME.crt and NAME.key for each service. NAME is the
          node ID for a member, and otherwise frontend-HOST, s3-HOST, webdav-HOST, backup-HOST, replicator-HOST or
          mount-HOST (for hosts in raftfs_clients). By default it is .pki or pki next to the inventory. Keep it out of
          version control, unless its keys and tokens are encrypted (docs/operations/ansible.md#secrets).
      raftfs_replace_secrets:
        type: str
        default: ""
        description: >-
          Comma-separated files in raftfs_tls_dir, such as root.token, or `all`. They overwrite the different secrets
          that the hosts use, and are created if they are missing. Pass it with -e for one run of site.yml,
          which fails if a name is unknown or its secret would stay the same.
      raftfs_tls_make:
        type: bool
        default: true
        description: >-
          Create missing certificates in raftfs_tls_dir. If false, provide files with the same names from your own CA.
      raftfs_tls_command:
        type: str
        default: raftfs
        description: The raftfs command on the controller.
      raftfs_tls_ca_name:
        type: str
        default: "{{ raftfs_cluster_id }} CA TIME"
        description: Name for a newly created CA. Each CA of a cluster must have a different name.
      raftfs_tls_days:
        type: int
        default: 365
        description: Validity period of new certificates, in days.
      raftfs_tls_days_left_min:
        type: int
        default: 30
        description: Certificates that expire within this many days are renewed on the next playbook run.
      raftfs_tls_hosts:
        type: list
        elements: str
        default: []
        description: >-
          Host names and IP addresses to include in this host's certificates, in addition to its own name and address.
      raftfs_tls_renew:
        type: bool
        default: false
        description: Reissue all certificates. rotate_certs.yml sets this.
      raftfs_tls_new_ca:
        type: bool
        default: false
        description: For rotate_certs.yml. Also create a new CA, and migrate all hosts to it without downtime.
