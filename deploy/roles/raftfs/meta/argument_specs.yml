---
argument_specs:
  main:
    short_description: A member of a raftfs cluster
    description:
      - Configures the node and lets its members alone to the peer port. Its tasks `install` put a release beside those that
        are there, for all that runs.
      - Starts and restarts nothing; the playbooks do, one member after the other.
    options:
      raftfs_cluster_id:
        type: str
        required: true
        description: Name of the cluster, for ever. Letters, digits, '.', '_' and '-'; nodes of another one are turned away.
      raftfs_id:
        type: str
        default: "{{ inventory_hostname }}"
        description: The member's id, for ever. Its certificate names it.
      raftfs_address:
        type: str
        default: "{{ ansible_host | default(inventory_hostname) }}"
        description:
          - Where the other machines and the clients reach this one, a name or an IP address.
          - The packet filter takes the addresses that a name has when a playbook runs.
      raftfs_client_port:
        type: int
        default: 7401
        description: Port of the HTTP API.
      raftfs_peer_port:
        type: int
        default: 7411
        description: Port on which members talk to each other.
      raftfs_even_members:
        type: bool
        default: false
        description: Put up with an even number of members, which is no safer than one less.
      raftfs_wheel:
        type: path
        required: true
        description: Path of raftfs-VERSION-py3-none-any.whl on the controller. Its version names the release.
      raftfs_wheelhouse:
        type: str
        default: ""
        description: Folder on the controller with the wheels of all dependencies. If empty, each machine's pip asks its index.
      raftfs_releases_kept:
        type: int
        default: 3
        description: How many releases stay on a machine, for a way back.
      raftfs_python:
        type: path
        default: /usr/bin/python3
        description: The Python (3.11 or newer) of the virtual environments.
      raftfs_packages:
        type: list
        elements: str
        default: [nftables, python3-venv]
        description: Debian packages that the machine needs; apt is asked only if one is missing.
      raftfs_root:
        type: path
        default: /opt/raftfs
        description: Where the releases lie, and `current`, the link to the one in use.
      raftfs_user:
        type: str
        default: raftfs
        description: User and group of the processes. They are made.
      raftfs_data_dir:
        type: path
        default: /var/lib/raftfs
        description: The directory of the node's data. It belongs to this node alone.
      raftfs_data_mount:
        type: str
        default: ""
        description: Where the disk of the data has to be mounted. A node waits until it is. Empty = not checked.
      raftfs_insecure:
        type: bool
        default: false
        description: No TLS and no access control. For a network that is yours alone.
      raftfs_require_client_cert:
        type: bool
        default: false
        description: Clients need a certificate of the cluster's CA, on nodes and frontends, also if they have a token.
      raftfs_root_token:
        type: str
        default: ""
        description: >-
          The first token, which may do everything, from a vault for instance; `raftfs token new` makes one. Empty = the one in root.token in
          raftfs_tls_dir on the controller, which is made. The nodes get its SHA-256 alone.
      raftfs_requests_per_s:
        type: int
        default: 0
        description: As many requests a second a node takes from one address. 0 = any number.
      raftfs_public_url:
        type: str
        default: ""
        description: Where a reverse proxy shows the nodes, as https://files.example.org/store (docs/operations/reverse-proxy.md). Empty = nowhere.
      raftfs_trusted_proxies:
        type: list
        elements: str
        default: []
        description: IP addresses and networks of reverse proxies that the nodes believe when they name the client.
      raftfs_node_settings:
        type: dict
        default: {}
        description: More keys for node.toml (docs/reference/configuration.md), as log_level. Tables have no place here.
      raftfs_node_times:
        type: dict
        default: {}
        description: The table `times` of node.toml, in milliseconds.
      raftfs_firewall:
        type: bool
        default: true
        description: Let members alone to the peer port, by an nftables table of our own. Other tables are not touched.
      raftfs_client_sources:
        type: list
        elements: str
        default: []
        description: >-
          IP addresses, networks, ranges (192.0.2.1-192.0.2.9) and host names that may use the client port besides the members. Empty =
          everybody.
      raftfs_watchdog_s:
        type: int
        default: 30
        description: Seconds without a sign of life after which systemd restarts a process.
      raftfs_start_s_max:
        type: int
        default: 600
        description: Seconds that a node may take until its ports listen, besides the time in which it reads its data.
      raftfs_stop_s_max:
        type: int
        default: 60
        description: Seconds that a process may take to stop before it is killed.
      raftfs_check_time_sync:
        type: bool
        default: true
        description: Refuse machines without a synchronised clock. Turn it off for containers, whose host synchronises it.
      raftfs_clock_apart_s_max:
        type: float
        default: 2
        description: How far, in seconds, a machine's clock may be from the controller's.
      raftfs_settle_s_max:
        type: int
        default: 600
        description: About how many seconds to wait until a member has caught up and serves, before a playbook gives up.
  s3:
    short_description: An endpoint for programs that speak S3
    description:
      - For the hosts of the group raftfs_s3, after the tasks `install`. Keeps nothing; it asks all members of raftfs_nodes.
    options:
      raftfs_s3_port:
        type: int
        default: 7410
        description: Port on which it listens.
      raftfs_s3_listen:
        type: str
        default: "{{ raftfs_address }}"
        description: Address on which it listens.
      raftfs_s3_options:
        type: list
        elements: str
        default: []
        description: More options of `raftfs s3 run` (docs/how-to/s3.md), as --domain=s3.example.org.
  webdav:
    short_description: A WebDAV server, for network drives
    description:
      - For the hosts of the group raftfs_webdav, after the tasks `install`. Keeps nothing; it asks all members of raftfs_nodes.
    options:
      raftfs_webdav_port:
        type: int
        default: 7420
        description: Port on which it listens.
      raftfs_webdav_listen:
        type: str
        default: "{{ raftfs_address }}"
        description: Address on which it listens.
      raftfs_webdav_options:
        type: list
        elements: str
        default: []
        description: More options of `raftfs webdav run` (docs/how-to/webdav.md).
  remount:
    short_description: The store as a directory
    description:
      - For the hosts of the group raftfs_clients, after the tasks `install`. Mounts the store, or a directory of it, and mounts it again
        only if it has to be another one, or with other options. While programs use it, that is refused.
    options:
      raftfs_mount_dir:
        type: path
        default: /mnt/raftfs
        description: The directory of the machine. It is made.
      raftfs_mount_path:
        type: str
        default: /
        description: What of the store it shows. It is made, and the machine may read and change nothing else.
      raftfs_mount_options:
        type: list
        elements: str
        default: []
        description: Options as in /etc/fstab (docs/how-to/mount.md), such as ro, uid=1000 or link=copy.
  backup:
    short_description: Scheduled backups of a raftfs cluster
    description:
      - For the hosts of the group raftfs_backups, after the tasks `install`. A timer takes a backup, checks all backups and removes old
        ones, each only if the one before it went well. If anything goes wrong, the service is in the state `failed`.
    options:
      raftfs_backup_dir:
        type: path
        default: /var/backups/raftfs
        description: Directory of the backups. On another disk than the cluster's; one directory is for one cluster.
      raftfs_backup_mount:
        type: str
        default: ""
        description: Where the disk of the backups has to be mounted. If nothing is mounted there, no backup is taken. Empty = not checked.
      raftfs_backup_calendar:
        type: str
        default: "*-*-* 02:30:00 UTC"
        description: When, as systemd.time(7) writes it. One that was missed is made up for at the next boot.
      raftfs_backup_delay_s_max:
        type: int
        default: 900
        description: The timer waits up to so many seconds longer, at random, so that not all machines begin at once.
      raftfs_backup_keep:
        type: int
        default: 7
        description: How many of the newest backups stay.
      raftfs_backup_keep_daily:
        type: int
        default: 14
        description: And of how many days the newest stays.
      raftfs_backup_keep_weekly:
        type: int
        default: 8
        description: And of how many weeks.
      raftfs_backup_keep_monthly:
        type: int
        default: 12
        description: And of how many months.
      raftfs_backup_age_h_max:
        type: int
        default: 30
        description: doctor.yml complains if the newest backup is older than so many hours.
      raftfs_backup_on_failure:
        type: str
        default: ""
        description: A unit of yours that systemd starts when a backup fails, to send a message. Empty = none.
  restore:
    short_description: Put a backup back, or rehearse it
    description:
      - For one host that has the backups and an installed raftfs. All of a backup goes into an empty cluster, paths of it into one that
        serves.
    options:
      raftfs_restore_on:
        type: str
        description: The host of the inventory that has the backups. By default the first one of raftfs_backups.
      raftfs_restore_from:
        type: path
        default: "{{ raftfs_backup_dir }}"
        description: Directory of backups, or a .tar file, on the host.
      raftfs_restore_backup:
        type: str
        default: ""
        description: Name of the backup. Empty = the newest.
      raftfs_restore_paths:
        type: str
        default: ""
        description: Only these paths, with commas between, into a cluster that serves. Empty = all, into an empty one.
      raftfs_restore_to:
        type: str
        default: ""
        description: Where the one path of raftfs_restore_paths goes instead.
      raftfs_restore_existing:
        type: str
        default: refuse
        choices: [refuse, skip, replace]
        description: What to do with files that are there and differ. `refuse` writes nothing at all then.
      raftfs_restore_verify:
        type: bool
        default: true
        description: Read every backup there first, and refuse if any is damaged.
      raftfs_restore_rehearse:
        type: bool
        default: false
        description: Restore into a scratch cluster on the host, compare, and remove it again. The cluster of the inventory is not touched.
      raftfs_restore_scratch:
        type: path
        default: /var/tmp
        description: Where the folder of the scratch cluster is made. It needs the space of the whole tree.
  join:
    short_description: A node joins the cluster
    description:
      - For one host at a time, after everything else on it. Tells the cluster, starts the empty node, and waits until it votes.
    options:
      raftfs_replace:
        type: str
        description: >-
          For replace_node.yml, which needs it: the host of raftfs_nodes whose machine or disk is lost, and in whose place an empty one
          stands now.
  leave:
    short_description: The membership of a node ends
    description:
      - Run on the members that stay, for one node after the other.
    options:
      raftfs_remove:
        type: str
        description: "For remove_node.yml, which needs it: the hosts of raftfs_nodes whose memberships end, with commas between."
  lost:
    short_description: What each survivor of a lost quorum has
    description:
      - Stops the survivors, surveys and compares them, and starts them again without a confirmation.
    options:
      raftfs_recover:
        type: str
        default: ""
        description: The name of the cluster, if it shall be recovered. Empty = only look.
      raftfs_recover_lost:
        type: str
        default: ""
        description: The hosts of raftfs_nodes that are lost for good, with commas between. It has to be exactly those that do not answer.
  prometheus:
    short_description: What Prometheus asks a raftfs cluster for, and its alert rules
    description:
      - For the hosts of the group raftfs_prometheus. Writes raftfs-scrape.yml, raftfs-alerts.yml, raftfs-ca.crt and raftfs.token; Prometheus
        itself and its own configuration are not touched.
    options:
      raftfs_prometheus_dir:
        type: path
        default: /etc/prometheus
        description: The folder that they are put into. It has to be there.
      raftfs_prometheus_tls:
        type: dict
        default: {}
        description: More for `tls_config`, as cert_file and key_file, if raftfs_require_client_cert is set.
      raftfs_prometheus_group:
        type: str
        default: prometheus
        description: The group that may read the token with which Prometheus asks the nodes.
  replicator:
    short_description: A replicator between this site and another one
    description:
      - For the hosts of the group raftfs_replicators, which only the inventory of the second site has. They let this site follow the
        other one, and after a change of sites the other one follow this one.
    options:
      raftfs_other_urls:
        type: list
        elements: str
        default: []
        description: URLs of the other site's members or frontends.
      raftfs_other_ca:
        type: str
        default: ""
        description: File on the controller with the CA of the other site. Empty = it has no TLS.
      raftfs_other_token:
        type: str
        default: ""
        description: File on the controller with a token of the other site that has admin:/. Empty = it needs none.
      raftfs_other_cert:
        type: str
        default: ""
        description: File on the controller with a certificate and its key, if the other site requires one of its clients.
      raftfs_follow_paths:
        type: list
        elements: str
        default: [/]
        description: What is followed.
      raftfs_follow_options:
        type: list
        elements: str
        default: []
        description: More options of `raftfs follow` (docs/operations/replication.md), as --rate=08:00-18:00=5M, --jobs=4 or --with=quotas.
      raftfs_follow_lag_s_max:
        type: int
        default: 300
        description: doctor.yml complains if the target is more than so many seconds behind.
  promote:
    short_description: A target takes writes, as its source is lost
    description:
      - Run on one member of the target.
    options:
      raftfs_promote:
        type: str
        default: ""
        description: The name of the cluster, if it shall be promoted. Empty = only look.
      raftfs_promote_anyway:
        type: bool
        default: false
        description: Promote although the other site serves. Both take writes then.
  change_sites:
    short_description: One site takes writes, and the other one follows it
    description:
      - Run on one host of raftfs_replicators. Both sites have to serve.
    options:
      raftfs_change_to:
        type: str
        default: ""
        description: "For change_sites.yml, which needs it: the name of the cluster that shall take writes."
      raftfs_rehearsal_file:
        type: str
        default: .raftfs-rehearsal in the first of raftfs_follow_paths
        description: The file that rehearse_change.yml writes and removes. It has to be at a path that is followed.
