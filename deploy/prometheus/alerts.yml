# Alerts for an operator. `critical`: the cluster does not serve, or data are in danger, now. `warning`: it serves, with
# less to spare than it should have. `raftfs doctor` says more about each, and what to do; docs/operations/maintenance.md has the steps.
#
# The rules count by the label `cluster`, which scrape.yml gives, and know the nodes by `job="raftfs-nodes"`.
groups:
  - name: raftfs
    rules:
      - alert: RaftfsNoLeader
        expr: sum by (cluster) (raftfs_raft_is_leader) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: No node of cluster {{ $labels.cluster }} leads
          description: Nothing can be written. See whether a majority of the members runs and reaches each other's peer ports.

      - alert: RaftfsQuorumLost
        expr: max by (cluster) (raftfs_raft_has_quorum) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: No node of cluster {{ $labels.cluster }} sees a quorum
          description: Only stale reads are answered. Bring members back until a majority runs.

      - alert: RaftfsNoNodeAnswers
        expr: sum by (cluster) (up{job="raftfs-nodes"}) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: No node of cluster {{ $labels.cluster }} answers Prometheus
          description: They are down, or cannot be reached from here.

      - alert: RaftfsNodeDown
        expr: up{job="raftfs-nodes"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} does not answer
          description: See its machine, its service and its log. Its exit code says whether a restart can help.

      - alert: RaftfsFrontendDown
        expr: up{job="raftfs-frontends"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Frontend {{ $labels.instance }} does not answer

      - alert: RaftfsMemberUnreachable
        expr: raftfs_member_reachable == 0 and on (cluster, instance) raftfs_raft_is_leader == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The leader of {{ $labels.cluster }} does not reach member {{ $labels.member }}
          description: If it runs, see its peer port, the firewall and the certificates.

      - alert: RaftfsNodeCutOff
        expr: raftfs_raft_has_quorum == 0 and on (cluster) max by (cluster) (raftfs_raft_has_quorum) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} hears no leader, others do
          description: See whether it reaches the peer ports of the others.

      - alert: RaftfsNotReady
        expr: raftfs_check_ok == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} is not ready ({{ $labels.check }})
          description: /readyz?verbose of the node says why.

      - alert: RaftfsMemberLags
        expr: raftfs_member_lag_entries > 1000 and on (cluster, instance) raftfs_raft_is_leader == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Member {{ $labels.member }} is {{ $value }} log entries behind
          description: Its disk or its network may be too slow.

      - alert: RaftfsChunksUnderReplicated
        expr: max by (cluster, member) (raftfs_member_missing_bytes) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Member {{ $labels.member }} still lacks {{ $value | humanize1024 }}B of files, which have a copy less
          description: If the number does not get smaller, its log says why.

      - alert: RaftfsSlotsShort
        expr: max by (cluster) (raftfs_slots_short) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Of {{ $value }} of 256 slots of {{ $labels.cluster }} too few members have every chunk
          description: Start the members that are down, and wait. If one will not come back, raftfs cluster place --without gives others what it held.

      - alert: RaftfsChunksLost
        expr: max by (cluster, member) (raftfs_member_lost_chunks) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Of {{ $value }} chunks no member of {{ $labels.cluster }} has an undamaged copy
          description: The log of member {{ $labels.member }} names the files. Restore them from a backup, or put them again.

      - alert: RaftfsSmallFilesDamaged
        expr: max by (cluster, member) (raftfs_member_damaged_contents) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Member {{ $labels.member }} of {{ $labels.cluster }} cannot repair {{ $value }} damaged small files
          description: raftfs fsck names the files. Start the members that are down. If none has an undamaged copy, restore or delete the files, and forget their old versions.

      - alert: RaftfsMemberCloned
        expr: max by (cluster, member) (raftfs_member_cloned) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A clone of member {{ $labels.member }} is running, with a copy of its data directory
          description: raftfs doctor names its host. Stop the node there, and delete its data directory.

      - alert: RaftfsMemberRolledBack
        expr: raftfs_rollback_timestamp_seconds > 0 and time() - raftfs_rollback_timestamp_seconds < 3600
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} was started with an older copy of its data directory
          description: It catches up by itself. Keep the other members running until raftfs cluster wait succeeds.

      - alert: RaftfsStatesDiffer
        expr: max by (cluster, member) (raftfs_member_state_differs) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The state of member {{ $labels.member }} differs from another's, and no majority says which is right
          description: Start the members that are down. If it stays, stop writing, keep all data directories and report it.

      - alert: RaftfsDamageFound
        expr: increase(raftfs_chunks_damaged_total[1d]) > 0 or increase(raftfs_scrub_damages_total[1d]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} found damage in its data
          description: What was damaged comes again from the others. See in its log what it was, and look at its disk.

      - alert: RaftfsScrubOverdue
        expr: time() - raftfs_scrub_finished_seconds > 45 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} last read all of its data {{ $value | humanizeDuration }} ago
          description: Damage is found too late. Raise its scrub_mb_per_s, or see in its log what holds it up.

      - alert: RaftfsClockWrong
        expr: max by (cluster, member) (abs(raftfs_member_clock_ahead_seconds)) > 10
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The clock of member {{ $labels.member }} is {{ $value }} s away from the cluster's time
          description: It does not lead while another member can. See to the time synchronisation of its machine.

      - alert: RaftfsTimeAhead
        expr: max by (cluster) (raftfs_time_ahead_seconds) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The time of cluster {{ $labels.cluster }} is {{ $value | humanizeDuration }} ahead of its members' clocks
          description: >-
            Nothing ends by age until it is set back ("Wrong clocks" in the documentation's page on operations).

      - alert: RaftfsDiskFull
        expr: raftfs_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The disk of node {{ $labels.instance }} is full
          description: >-
            Only its reserve is left, so it takes no new bytes; a full majority refuses writes. Remove files that are not
            needed, or enlarge the disk ("A full disk" in the documentation's page on operations).

      - alert: RaftfsDiskNearlyFull
        expr: raftfs_disk_free_bytes / raftfs_disk_size_bytes < 0.10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} has {{ $value | humanizePercentage }} of its disk left

      - alert: RaftfsFsyncSlow
        expr: histogram_quantile(0.99, sum by (cluster, instance, le) (rate(raftfs_fsync_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: One fsync of a hundred on node {{ $labels.instance }} takes {{ $value }} s or longer
          description: Each write waits for one on a majority. See what else uses the disk, and its health.

      - alert: RaftfsCertificateExpires
        expr: raftfs_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The certificate of {{ $labels.instance }} ({{ $labels.listener }}) expires in {{ $value | humanizeDuration }}
          description: >-
            If playbooks set the cluster up, run site.yml: it issues a new one, and restarts one server after the other. Else put
            a new one in its place, which the server takes over by itself.

      - alert: RaftfsCertificateRefused
        expr: increase(raftfs_certificate_reload_failures_total[1h]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: New certificate files of {{ $labels.instance }} ({{ $labels.listener }}) could not be used
          description: The old ones stay in use until they expire. The log of the server says why.

      - alert: RaftfsServerErrors
        expr: sum by (cluster, instance) (rate(raftfs_http_request_seconds_count{status="500"}[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} answers requests with 500
          description: A defect, or damaged data. Its log says which.

      - alert: RaftfsUpgradeUnfinished
        expr: max by (cluster) (raftfs_member_format_version_max) > min by (cluster) (raftfs_format_version)
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: Some members of {{ $labels.cluster }} still run an older release
          description: Install the same release on every member; a member that is down holds the switch up, too.

      # The nodes of both sites have these series, so each Prometheus tells, also if the other site is lost.
      - alert: RaftfsTargetLags
        expr: max by (cluster, source, target) (raftfs_follow_lag_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Target {{ $labels.target }} is {{ $value | humanizeDuration }} behind its source {{ $labels.source }}
          description: So much is missing if the source is lost now. See the replicator's rate, its log, and the line between the sites.

      # The smallest number counts: a node that is cut off has an old report.
      - alert: RaftfsFilesNotReplicated
        expr: min by (cluster, source, target) (raftfs_follow_failed_files) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Replication from {{ $labels.source }} to {{ $labels.target }} has skipped {{ $value }} files
          description: >-
            They are missing or outdated at the target, and retries have failed. `raftfs follow --to TARGET --status`
            lists the paths and the reasons.

      - alert: RaftfsSourceLostChanges
        expr: max by (cluster, source, target) (raftfs_follow_diverged) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Replication to {{ $labels.target }} has stopped, as {{ $labels.source }} has lost changes
          description: >-
            The source was recovered or rolled back, and only the standby has its last changes. `raftfs follow --status`
            with `--from` and `--to` shows the commands that keep or discard them.

      # The youngest report counts: a node that is cut off has an old one.
      - alert: RaftfsReplicatorSilent
        expr: min by (cluster, source, target) (raftfs_follow_report_age_seconds) > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: No replicator from {{ $labels.source }} to {{ $labels.target }} has reported for {{ $value | humanizeDuration }}
          description: >-
            The lag is not known, and may grow. See whether a replicator runs and reaches both sites
            (`journalctl -u raftfs-replicator`, doctor.yml).

      # These two ask the node_exporter of the host of backups, started with --collector.systemd, for raftfs-backup.service
      # and its timer. Without one they never fire.
      - alert: RaftfsBackupFailed
        expr: node_systemd_unit_state{name="raftfs-backup.service",state="failed"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The last backup on {{ $labels.instance }} failed
          description: "`journalctl -u raftfs-backup` there says why."

      - alert: RaftfsBackupOld
        expr: time() - node_systemd_timer_last_trigger_seconds{name="raftfs-backup.timer"} > 30 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: No backup was begun on {{ $labels.instance }} for {{ $value | humanizeDuration }}
          description: See raftfs-backup.timer there, and doctor.yml.
