# Prometheus alerting rules for raftfs. Keep the Helm chart's files/alerts.yml equal to deploy/prometheus/alerts.yml.
#   critical: the cluster is unavailable, or data is at risk.
#   warning:  the cluster is available, but with reduced redundancy or headroom.
# `raftfs doctor` gives details and advice; docs/operations/troubleshooting.md has the procedures.
#
# The rules aggregate by the `cluster` label, which scrape.yml sets, and select nodes by `job="raftfs-nodes"`.
groups:
  - name: raftfs
    rules:
      - alert: RaftfsNoLeader
        expr: sum by (cluster) (raftfs_raft_is_leader) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: Cluster {{ $labels.cluster }} has no leader
          description: >-
            Writes are unavailable. Check that a majority of the members are running and can reach each other's peer
            ports.

      - alert: RaftfsQuorumLost
        expr: max by (cluster) (raftfs_raft_has_quorum) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: Cluster {{ $labels.cluster }} has lost quorum
          description: Only stale reads are served. Restart or reconnect members until a majority is available.

      # Service discovery drops the targets of deleted hosts, so a cluster is remembered for a day. The Helm chart knows
      # its cluster's name, and replaces this expression with one that needs no memory.
      - alert: RaftfsNoNodeAnswers
        expr: count by (cluster) (count_over_time(up{job="raftfs-nodes"}[1d])) unless on (cluster) up{job="raftfs-nodes"} == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: Prometheus cannot scrape any node of cluster {{ $labels.cluster }}
          description: All nodes are down, deleted, or unreachable from Prometheus.

      - alert: RaftfsNodeDown
        expr: up{job="raftfs-nodes"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} is down or unreachable
          description: >-
            Check the host, the service and the node's log. The exit code shows whether a restart can help (see "Server
            exit codes" on the Troubleshooting page of the manual).

      - alert: RaftfsFrontendDown
        expr: up{job="raftfs-frontends"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Frontend {{ $labels.instance }} is down or unreachable
          description: Check the host, the service and the frontend's log.

      # A gateway needs the nodes to check Prometheus's token, so its scrapes also fail without a quorum.
      - alert: RaftfsGatewayDown
        expr: up{job="raftfs-gateways"} == 0 and on (cluster) max by (cluster) (raftfs_raft_has_quorum) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Gateway {{ $labels.instance }} is down or cannot reach the nodes
          description: Check the host, the service and the gateway's log.

      # A server stays up while it replaces a worker, so the rules above do not notice.
      - alert: RaftfsWorkerRestarted
        expr: increase(raftfs_worker_restarts_total[15m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Server {{ $labels.instance }} replaced a worker process that exited or froze
          description: >-
            The worker's connections were reset. Check the server's log. If memory ran out, add some or run fewer
            workers.

      - alert: RaftfsMemberUnreachable
        expr: raftfs_member_reachable == 0 and on (cluster, instance) raftfs_raft_is_leader == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The leader of cluster {{ $labels.cluster }} cannot reach member {{ $labels.member }}
          description: If the member is running, check its peer port, the firewall and the TLS certificates.

      - alert: RaftfsNodeCutOff
        expr: raftfs_raft_has_quorum == 0 and on (cluster) max by (cluster) (raftfs_raft_has_quorum) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} has lost contact with the leader, but the cluster still has a quorum
          description: Check that the node can reach the peer ports of the other members.

      - alert: RaftfsNotReady
        expr: raftfs_check_ok == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} is failing the readiness check {{ $labels.check }}
          description: Request `/readyz?verbose` from the node to see the reason.

      - alert: RaftfsMemberLags
        expr: raftfs_member_lag_entries > 1000 and on (cluster, instance) raftfs_raft_is_leader == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Member {{ $labels.member }} is {{ $value }} Raft log entries behind the leader
          description: Its disk or network connection may be too slow.

      - alert: RaftfsChunksUnderReplicated
        expr: max by (cluster, member) (raftfs_member_missing_bytes) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Member {{ $labels.member }} is missing {{ $value | humanize1024 }}B of file data, which is therefore under-replicated
          description: The member fetches missing chunks automatically. If the amount is not decreasing, check its log.

      - alert: RaftfsSlotsShort
        expr: max by (cluster) (raftfs_slots_short) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Cluster {{ $labels.cluster }} has too few complete replicas of {{ $value }} of its 256 placement slots
          description: >-
            Some large files are under-replicated. Start any members that are down and wait for them to catch up. If a
            member is permanently lost, replace it with `raftfs cluster replace`, or run `raftfs cluster place
            --without` with its ID to replicate its data to the other members.

      - alert: RaftfsChunksLost
        expr: max by (cluster, member) (raftfs_member_lost_chunks) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Cluster {{ $labels.cluster }} has no intact replica of {{ $value }} chunks
          description: >-
            The log of member {{ $labels.member }} lists the affected files. Restore them from a backup, or upload them
            again.

      - alert: RaftfsSmallFilesDamaged
        expr: max by (cluster, member) (raftfs_member_damaged_contents) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Member {{ $labels.member }} of cluster {{ $labels.cluster }} cannot repair {{ $value }} corrupt small files
          description: >-
            `raftfs cluster fsck` lists the files. Start any members that are down. If no member has an intact replica,
            restore or delete the files, and delete their old versions with `raftfs history delete`. The alert then
            resolves within 20 minutes.

      - alert: RaftfsMemberCloned
        expr: max by (cluster, member) (raftfs_member_cloned) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A clone of member {{ $labels.member }} is running on a copy of its data directory
          description: >-
            `raftfs doctor` shows the host of the clone. Stop the node on that host and delete its data directory.

      - alert: RaftfsMemberRolledBack
        expr: raftfs_rollback_timestamp_seconds > 0 and time() - raftfs_rollback_timestamp_seconds < 3600
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} was started from an older copy of its data directory
          description: >-
            The node catches up automatically. Keep the other members running until `raftfs cluster wait` succeeds.

      - alert: RaftfsStatesDiffer
        expr: max by (cluster, member) (raftfs_member_state_differs) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The state of member {{ $labels.member }} has diverged from another member's, and there is no majority to decide which is correct
          description: >-
            Start any members that are down. If the alert persists, stop writing, preserve all data directories and
            report a bug.

      - alert: RaftfsDamageFound
        expr: increase(raftfs_chunks_damaged_total[1d]) > 0 or increase(raftfs_scrub_damages_total[1d]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} found corrupt data
          description: >-
            Corrupt data is repaired automatically from the other members. Check the node's log for details, and check
            the health of its disk.

      - alert: RaftfsScrubOverdue
        expr: time() - raftfs_scrub_finished_seconds > 45 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} last completed a scrub {{ $value | humanizeDuration }} ago
          description: >-
            Corruption may go undetected. Increase the node's `scrub_mb_per_s` setting, or check its log to see what is
            delaying the scrub.

      # Use the lowest value, because a partitioned node does not see the passes finish.
      - alert: RaftfsLifecycleOverdue
        expr: min by (cluster) (raftfs_lifecycle_overdue_seconds) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Lifecycle rules of {{ $labels.cluster }} are {{ $value | humanizeDuration }} overdue
          description: >-
            Expired files and old versions are not being deleted in time. `raftfs lifecycle list` shows the directories,
            and `raftfs doctor` and the leader's log show the cause.

      - alert: RaftfsClockWrong
        expr: max by (cluster, member) (abs(raftfs_member_clock_ahead_seconds)) > 10
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The clock of member {{ $labels.member }} differs from the cluster time by {{ $value }} s
          description: >-
            The member will not act as leader while another member is able to. Fix time synchronization (NTP) on its
            host.

      - alert: RaftfsTimeAhead
        expr: max by (cluster) (raftfs_time_ahead_seconds) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The time recorded by cluster {{ $labels.cluster }} is {{ $value | humanizeDuration }} ahead of its members' clocks
          description: >-
            Nothing expires by age until the cluster time is set back. See "Clock skew" on the Troubleshooting page of
            the manual.

      - alert: RaftfsSnapshotOverdue
        expr: min by (cluster) (raftfs_snapshot_overdue_seconds) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The next scheduled snapshot of cluster {{ $labels.cluster }} is {{ $value | humanizeDuration }} overdue
          description: >-
            Recent changes are in no snapshot. Make sure that the cluster accepts writes, and check the leader's log.

      - alert: RaftfsSettingChanged
        expr: max by (cluster, name) (changes(raftfs_setting[1h])) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The setting {{ $labels.name }} of cluster {{ $labels.cluster }} was changed
          description: >-
            If no operator changed it, an admin token may have been stolen. See "Recovering from ransomware" in the
            manual.

      # The other members keep reporting the fault of a node that hangs on a frozen file system.
      - alert: RaftfsStorageFault
        expr: max by (cluster, member, cause) (raftfs_member_storage_fault) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Member {{ $labels.member }} of cluster {{ $labels.cluster }} cannot store data: {{ $labels.cause }}"
          description: >-
            New large files have one replica fewer, and are rejected if too few members can store them. The member
            recovers when the cause is gone. See "A member cannot store data" on the Troubleshooting page of the manual.

      # Without a delay, because pruning cannot be undone.
      - alert: RaftfsHistoryAtRisk
        expr: max by (cluster) (raftfs_histories_at_risk) > 0
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: Cluster {{ $labels.cluster }} is pruning expendable history for space, or soon will be
          description: >-
            Old versions and deleted files are permanently deleted before their time. `raftfs doctor` names the buckets.
            Enlarge the disks, or run `raftfs cluster capacity`, which shows what uses them and how to free space.

      - alert: RaftfsMetadataDiskNearlyFull
        expr: raftfs_metadata_disk_free_bytes / raftfs_metadata_disk_size_bytes < 0.15 and raftfs_has_chunk_disk == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} has only {{ $value | humanizePercentage }} of its metadata disk free
          description: >-
            This disk holds the Raft log, the database and small files, so deleting large files does not help. Enlarge
            it, or run `raftfs cluster capacity`, which shows how to free space.

      - alert: RaftfsDiskFull
        expr: raftfs_disk_full == 1 unless on (cluster, instance) raftfs_is_witness == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The disk of node {{ $labels.instance }} is full
          description: >-
            Only the reserved space is left, so the node accepts no new data. If a majority of the members are full,
            writes are rejected. Enlarge the disk, or run `raftfs cluster capacity`, which shows what uses it and how to
            free space. See "Full disk" on the Troubleshooting page of the manual.

      - alert: RaftfsDiskNearlyFull
        expr: raftfs_disk_free_bytes / raftfs_disk_size_bytes < 0.15 unless on (cluster, instance) raftfs_is_witness == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} has only {{ $value | humanizePercentage }} of its disk space free
          description: >-
            Enlarge the disk before it fills up, or run `raftfs cluster capacity`, which shows what uses it and how to
            free space.

      # These four rules use the witness's own view, and replace the two above for its disk.
      - alert: RaftfsWitnessDiskFull
        expr: raftfs_disk_full == 1 and on (cluster, instance) raftfs_is_witness == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Cluster {{ $labels.cluster }} has lost its fault tolerance, because the disk of its witness is full
          description: >-
            All writes stop while a data node is down. Enlarge the witness's disk, or run `raftfs cluster capacity`,
            which shows what uses it and how to free space.

      - alert: RaftfsWitnessFillingUp
        expr: >-
          raftfs_witness_outage_seconds < 86400 and raftfs_witness_free_bytes > 0 and raftfs_witness_standing_in == 1
          and raftfs_is_witness == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The witness of cluster {{ $labels.cluster }} can stand in for a data node for an estimated {{ $value | humanizeDuration }} more
          description: >-
            The estimate assumes the write rate of the last hour. When the witness is full, large files are rejected.
            Start or replace the data node, or enlarge the witness's disk.

      - alert: RaftfsWitnessFull
        expr: raftfs_witness_free_bytes == 0 and raftfs_witness_standing_in == 1 and raftfs_is_witness == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Cluster {{ $labels.cluster }} rejects large files, because a data node is unavailable and the witness is full
          description: Start or replace the data node, or enlarge the witness's disk. `raftfs doctor` names the data node.

      - alert: RaftfsWitnessUnprepared
        expr: raftfs_witness_free_bytes == 0 and raftfs_witness_standing_in == 0 and raftfs_is_witness == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The witness of cluster {{ $labels.cluster }} has no space to stand in for a data node
          description: >-
            Writes are not affected now, but would be in an outage of a data node. Enlarge the witness's disk before
            small files fill the rest of it.

      - alert: RaftfsFsyncSlow
        # A busy hard disk has a slow tail, but a low median: a node queues at most about 0.15 s of writes on it.
        expr: >-
          histogram_quantile(0.5, sum by (cluster, instance, le) (rate(raftfs_fsync_seconds_bucket[5m]))) > 0.25
          or histogram_quantile(0.99, sum by (cluster, instance, le) (rate(raftfs_fsync_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The fsync latency on node {{ $labels.instance }} reaches {{ $value }} s
          description: >-
            The median is above 0.25 s, or p99 is above 0.5 s. Every write waits for an fsync on a majority of the
            members. Check the health of the disk and whether other processes are using it.

      - alert: RaftfsCertificateExpires
        expr: >-
          raftfs_certificate_expiry_timestamp_seconds - time() < 14 * 86400
          unless raftfs_certificate_warning_timestamp_seconds > time()
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The TLS certificate of {{ $labels.instance }} ({{ $labels.listener }}) or its CA expires in {{ $value | humanizeDuration }}
          description: >-
            If the cluster was deployed with the Ansible playbooks, run `site.yml`, which issues a new certificate
            without a restart. Otherwise, replace the certificate files; the server reloads them automatically.

      - alert: RaftfsCertificateRefused
        expr: raftfs_certificate_rejected == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Server {{ $labels.instance }} rejects its new TLS certificate files ({{ $labels.cause }})
          description: >-
            The previous certificate stays in use. Correct or restore the files before the server restarts, because it
            would then use them.

      - alert: RaftfsServerErrors
        expr: sum by (cluster, instance) (rate(raftfs_http_request_seconds_count{status="500"}[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Server {{ $labels.instance }} is responding to requests with HTTP status 500
          description: The cause is either a bug or corrupt data. Check the server's log.

      - alert: RaftfsUpgradeUnfinished
        expr: max by (cluster) (raftfs_member_format_version_max) > min by (cluster) (raftfs_format_version)
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: Some members of cluster {{ $labels.cluster }} are still running an older release
          description: >-
            Install the same release on every member. A member that is down also blocks the switch to the new data
            format.

      # The nodes of both sites export these series, so either site's Prometheus can alert if the other site is lost.
      - alert: RaftfsTargetLags
        expr: max by (cluster, source, target) (raftfs_follow_lag_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Replication target {{ $labels.target }} is {{ $value | humanizeDuration }} behind its source {{ $labels.source }}
          description: >-
            Writes within this lag would be lost if the source failed now. Check the replicator's rate limit and log,
            and the network connection between the sites.

      # Use the minimum, because a partitioned node has an outdated report.
      - alert: RaftfsFilesNotReplicated
        expr: min by (cluster, source, target) (raftfs_follow_failed_files) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Replication from {{ $labels.source }} to {{ $labels.target }} has skipped {{ $value }} files
          description: >-
            The files are missing or outdated on the target, and retries have failed. `raftfs replicate status
            --to TARGET` lists the paths and the reasons.

      - alert: RaftfsSourceLostChanges
        expr: max by (cluster, source, target) (raftfs_follow_diverged) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Replication to {{ $labels.target }} has stopped because its source {{ $labels.source }} has lost changes
          description: >-
            The source was recovered or rolled back, so only the standby has its most recent changes. Run `raftfs
            replicate status` with `--from` and `--to` to see the commands that keep or discard them.

      # Use the most recent report, because a partitioned node has an outdated one.
      - alert: RaftfsReplicatorSilent
        expr: min by (cluster, source, target) (raftfs_follow_report_age_seconds) > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: No replicator from {{ $labels.source }} to {{ $labels.target }} has reported for {{ $value | humanizeDuration }}
          description: >-
            The replication lag is unknown and may be growing. Check that a replicator is running and can reach both
            sites, with `journalctl -u raftfs-replicator` or the `doctor.yml` playbook.

      # These two rules monitor raftfs-backup.service and its timer. They require node_exporter with
      # --collector.systemd on the backup host, and never fire without it.
      - alert: RaftfsBackupFailed
        expr: node_systemd_unit_state{name="raftfs-backup.service",state="failed"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The last backup on {{ $labels.instance }} failed
          description: Run `journalctl -u raftfs-backup` on that host to see the reason.

      - alert: RaftfsBackupOld
        expr: time() - node_systemd_timer_last_trigger_seconds{name="raftfs-backup.timer"} > 30 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: No backup has started on {{ $labels.instance }} for {{ $value | humanizeDuration }}
          description: Check `raftfs-backup.timer` on that host, and run the `doctor.yml` playbook.
