# Alerts for Prometheus: `critical` ones need attention at once, `warning` ones within a day. Rules written for etcd
# also work. prometheus.yml in this directory scrapes the members as job="quorate", and the metrics of
# `quoratectl backup run` through the node exporter. The label `namespace` separates several clusters.
groups:
  - name: quorate
    rules:
      - alert: QuorateMemberDown
        expr: up{job="quorate"} == 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not respond."
          action: "Check its log. If the machine is lost, run: quoratectl member replace"
      # Compares with the cluster size that the members report, because on Kubernetes a pending pod has no target.
      - alert: QuorateMemberMissing
        expr: >-
          count by (job, namespace) (up{job="quorate"})
          < max by (job, namespace) (sum without (Local, Remote) (etcd_network_known_peers{job="quorate"}))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus scrapes {{ $value }} members, but the cluster has more."
          action: "Start the missing one, such as a pending pod, or add it to the targets of Prometheus."
      # Prometheus has no target at all, or none in a namespace that had some within the last day.
      - alert: QuorateAbsent
        expr: >-
          group by (job, namespace) (last_over_time(up{job="quorate",namespace!=""}[1d]))
          unless group by (job, namespace) (up{job="quorate"})
          or on (job) absent(up{job="quorate"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus finds no member of the cluster."
          action: "Start the members, or correct the targets. If the cluster was removed on purpose, this ends after a day."
      - alert: QuorateNoQuorum
        expr: >-
          max by (job, namespace) (etcd_server_has_leader{job="quorate"}) == 0
          or max by (job, namespace) (up{job="quorate"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No member reaches a majority, so the cluster accepts no writes."
          action: "Start the other members. If their disks are lost, see 'Survive a lost majority' in docs/operations.md."
      # The second condition finds clusters whose ids are equal, or whose members do not report them.
      - alert: QuorateSeveralClusters
        expr: >-
          count by (job, namespace, cluster_id, incarnation) (quorate_cluster_info{job="quorate"})
          and on (job, namespace) count by (job, namespace) (
            group by (job, namespace, cluster_id, incarnation) (quorate_cluster_info{job="quorate"})
          ) > 1
          or on (job, namespace) sum by (job, namespace) (etcd_server_is_leader{job="quorate"}) > 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            The members form several clusters:
            {{ if $labels.cluster_id }}cluster {{ $labels.cluster_id }} (incarnation {{ $labels.incarnation }}) has
            {{ $value }} of them{{ else }}there are {{ $value }} leaders{{ end }}.
          action: "quoratectl top with all endpoints names them. See 'There are two clusters' in docs/troubleshooting.md."
      - alert: QuorateNoFailureTolerated
        expr: >-
          max by (job, namespace) (quorate_failures_tolerated{job="quorate"}) == 0
          and max by (job, namespace) (sum without (Local, Remote) (etcd_network_known_peers{job="quorate"})) > 2
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "One more failure stops the cluster."
          action: "quoratectl top shows which member is down or behind."
      - alert: QuorateNoLeader
        expr: etcd_server_has_leader{job="quorate"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no leader."
          action: "Check the network between the members."
      - alert: QuorateMemberCutOff
        expr: quorate_health_problem{job="quorate",reason="cut_off"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot reach the leader or a majority, and serves no requests."
          action: "Check name resolution, firewalls and peer certificates. Its log has the error."
      - alert: QuorateManyLeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total{job="quorate"}[15m]) >= 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} saw {{ $value | printf `%.0f` }} changes of leadership in 15 minutes."
          action: "Disks or the network are too slow for --election-timeout."
      - alert: QuorateStuckLeader
        expr: increase(etcd_server_heartbeat_send_failures_total{job="quorate"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} hung while it was the leader."
          action: "Check the disk, and which other programs use it."
      - alert: QuorateCallsFail
        expr: >-
          100 * sum without (grpc_code, grpc_type) (rate(grpc_server_handled_total{job="quorate",
          grpc_code=~"Unknown|FailedPrecondition|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m]))
          / sum without (grpc_code, grpc_type) (rate(grpc_server_handled_total{job="quorate"}[5m]))
          > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | printf `%.0f` }} % of the {{ $labels.grpc_method }} requests to {{ $labels.instance }} fail."
          action: "Check the log, and run: quoratectl alarm list"
      - alert: QuorateSlowRequests
        expr: >-
          histogram_quantile(0.99, sum without (success)
          (rate(etcd_server_request_duration_seconds_bucket{job="quorate"}[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 latency of {{ $labels.type }} requests on {{ $labels.instance }} is {{ $value | humanizeDuration }}."
          action: "Compare it with the latency of the disk and of the network."
      - alert: QuorateProposalsFail
        expr: rate(etcd_server_proposals_failed_total{job="quorate"}[15m]) > 5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | printf `%.0f` }} writes per second fail on {{ $labels.instance }}."
          action: "The cluster has no leader at times, or is overloaded."
      - alert: QuorateSlowMembers
        expr: >-
          histogram_quantile(0.99, rate(etcd_network_peer_round_trip_time_seconds_bucket{job="quorate"}[5m])) > 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The round trip from {{ $labels.instance }} to member {{ $labels.To }} takes {{ $value | humanizeDuration }}."
          action: "Check the network between them."
      - alert: QuorateSlowLogDisk
        expr: >-
          histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="quorate"}[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Writing the log to disk takes {{ $value | humanizeDuration }} on {{ $labels.instance }}."
          action: "Move the log to a faster disk, or one of its own, with --wal-dir."
      - alert: QuorateDiskSlowerThanOthers
        expr: quorate_health_problem{job="quorate",reason="slow_disk"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is much slower than that of another member."
          action: "Check the disk. It delays this member's clients, and all writes if another member fails."
      - alert: QuorateApplyLag
        expr: quorate_apply_lag_entries{job="quorate"} > 5000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} log entries to apply, and refuses writes meanwhile."
          action: "Its processor or disk is too slow."
      - alert: QuorateMemberBehind
        expr: quorate_member_entries_behind{job="quorate"} > 10000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.To }} is {{ $value }} log entries behind."
          action: "It is down or too slow. If its machine is lost, run: quoratectl member replace"
      - alert: QuorateNearQuota
        expr: >-
          etcd_mvcc_db_total_size_in_bytes{job="quorate"} / etcd_server_quota_backend_bytes{job="quorate"} > 0.9
          and etcd_server_quota_backend_bytes{job="quorate"} > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} uses 90 % of --quota-backend-bytes. When it is full, writes are refused."
          action: "Delete keys and compact, or raise the quota on all members."
      - alert: QuorateNoSpace
        expr: max by (job, namespace) (quorate_alarms{job="quorate",alarm="NOSPACE"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "The alarm NOSPACE is active: the cluster refuses writes, even if there is space again."
          action: "Free space (see 'Look after a cluster' in docs/operations.md), and then run: quoratectl alarm disarm"
      - alert: QuorateGrowsFast
        expr: >-
          predict_linear(etcd_mvcc_db_total_size_in_bytes{job="quorate"}[4h], 4 * 3600)
          > (etcd_server_quota_backend_bytes{job="quorate"} > 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "At this rate, {{ $labels.instance }} reaches its quota within four hours."
          action: "Find the client that writes, and set --auto-compaction-retention."
      - alert: QuorateStorageDamaged
        expr: quorate_storage_damaged{job="quorate"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has found damage in its data, and may not be able to start again."
          action: "Take backups from another member. Check the disk, and run: quoratectl member replace"
      - alert: QuorateStoragePaused
        expr: quorate_storage_paused{job="quorate"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no disk space for its state, and will stop applying writes."
          action: "Free space on its disk; its log says how much. The member continues by itself."
      - alert: QuorateDiskNearlyFull
        expr: quorate_disk_free_bytes{job="quorate"} < 2 * 1024 ^ 3
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B left in {{ $labels.dir }}. On a full disk, writes are refused."
          action: "Free space on this disk, or move the member to a larger one."
      - alert: QuorateNearFileLimit
        expr: process_open_fds{job="quorate"} / process_max_fds{job="quorate"} > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses 80 % of its file descriptors. Without free ones, new clients are refused."
          action: "Raise LimitNOFILE, or find the client that keeps connections open."
      - alert: QuorateCorrupt
        expr: max by (job, namespace) (quorate_alarms{job="quorate",alarm="CORRUPT"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "The data of a member differ from those of the others."
          action: "quoratectl alarm list names it. Replace this member, and then run: quoratectl alarm disarm"
      # Lasts for an hour after the disagreement, so that it also fires if self-repair ends that between two scrapes.
      # The second condition finds a member that was taken out before the others were restarted or lost.
      - alert: QuorateMembersDiffer
        expr: >-
          max by (job, namespace, members) (
            quorate_disagreement_last_equal_index{job="quorate"}
            and (quorate_disagreement_timestamp_seconds{job="quorate"} > 0) > time() - 3600
          )
          or on (job, namespace) 0 * (quorate_health_problem{job="quorate",reason="diverged"} > 0)
        labels: {severity: critical}
        annotations:
          summary: >-
            Different data was found on {{ or $labels.members $labels.instance }}.
            {{- if $value }} The members last agreed at index {{ $value | printf `%.0f` }}.{{ end }}
          action: "quoratectl top shows whether they still differ. See 'Members have different data' in docs/troubleshooting.md."
      - alert: QuorateCertificateExpires
        # cert-manager renews 90-day certificates exactly 30 days before they expire.
        expr: quorate_certificate_seconds_left{job="quorate"} < 30 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The certificate of --{{ $labels.flag }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          action: "Copy a new certificate and key to the same files; the member notices them."
      # The kinds that no other alert covers. Only members see clients' certificates, and a backup whose machine is gone.
      - alert: QuorateNotice
        expr: >-
          group by (job, namespace, kind) (
            quorate_notices{job="quorate",kind=~"backup_stopped|certificate_expires|left_over|outdated_list"}
          )
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Members have the notice {{ $labels.kind }}."
          action: "quoratectl top shows the details and the next step."
      - alert: QuorateCertificateReloadFails
        expr: increase(quorate_certificate_reload_failures_total{job="quorate"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load its new certificate, and still uses the old one."
          action: "Check that key and certificate belong together, and that the user of the service can read them."
      - alert: QuorateHistoryNearLimit
        expr: >-
          quorate_history_memory_bytes{job="quorate"} / quorate_history_share_bytes{job="quorate"} > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "etcd's history on {{ $labels.instance }} uses 80 % of its share of the memory."
          action: "Compact it, and shorten or remove --auto-compaction-retention. See 'Look after a cluster' in docs/operations.md."
      - alert: QuorateHistoryFull
        expr: max by (job, namespace) (quorate_health_problem{job="quorate",reason="history_full"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "etcd's history has filled its share of the memory, so puts and Txns are refused."
          action: "Compact it, and shorten or remove --auto-compaction-retention. See 'Look after a cluster' in docs/operations.md."
      - alert: QuorateRetentionLosesHistory
        expr: sum by (job, namespace) (increase(quorate_retention_evictions_total{job="quorate"}[2h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "A retention rule has reached its size limit, so keys have lost history before the end of its period."
          action: "The log of the leader names the keys. Raise --max-bytes, or give them a rule of their own. See 'Retention' in docs/quoratectl.md."
      - alert: QuorateRedisMemoryNearLimit
        expr: >-
          quorate_redis_keys_bytes{job="quorate"} / quorate_redis_maxmemory_bytes{job="quorate"} > 0.9
          and quorate_redis_maxmemory_bytes{job="quorate"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Redis keys on {{ $labels.instance }} use 90 % of maxmemory. When it is full, maxmemory-policy applies."
          action: "Delete keys, or raise the limit: redis-cli config set maxmemory"
      - alert: QuorateDynamoDBMemoryNearLimit
        expr: >-
          quorate_dynamodb_memory_bytes{job="quorate"} / quorate_dynamodb_memory_max_bytes{job="quorate"} > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "DynamoDB tables on {{ $labels.instance }} use 90 % of their memory. Beyond it, writes are refused."
          action: "Delete items, or raise --quorate-dynamodb-memory-bytes on all members."
      - alert: QuorateDynamoDBStreamsNearLimit
        expr: >-
          quorate_dynamodb_stream_bytes{job="quorate"} / quorate_dynamodb_stream_max_bytes{job="quorate"} > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "DynamoDB streams on {{ $labels.instance }} use 90 % of their limit. Beyond it, they are trimmed."
          action: "Add disk space, raise --quorate-dynamodb-stream-bytes, or use quoratectl dynamodb drop-stream."
      - alert: QuorateZooKeeperQuotaNearLimit
        expr: >-
          quorate_zookeeper_used_bytes{job="quorate"} / quorate_zookeeper_quota_bytes{job="quorate"} > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Znodes on {{ $labels.instance }} use 90 % of their quota. Beyond it, writes are refused."
          action: "Delete znodes, or raise --quorate-zookeeper-quota-bytes on all members."
      - alert: QuorateClientsDisconnected
        expr: >-
          increase(quorate_clients_evicted_total{job="quorate"}[15m]) > 0
          or increase(quorate_clients_refused_total{job="quorate"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} closes or refuses connections for lack of memory or file descriptors."
          action: "The log names the client or its API. Fix the client, or raise --quorate-client-memory-bytes or ulimit -n."
      - alert: QuorateAuditLogFailing
        expr: >-
          increase(quorate_audit_failures_total{job="quorate"}[15m]) > 0
          or increase(quorate_audit_lost_total{job="quorate"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write its audit log, or drops records."
          action: "Check the disk of --quorate-audit-log. The member continues by itself."
      - alert: QuorateMemoryNearLimit
        expr: >-
          process_resident_memory_bytes{job="quorate"} / quorate_memory_limit_bytes{job="quorate"} > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses more than 80 % of the memory of its machine or container."
          action: "All keys are in memory: delete some, compact etcd's history, or add memory."
      # Only the member that `quoratectl migrate follow` is connected to has a recent time.
      - alert: QuorateCopyBehind
        expr: >-
          max by (job, namespace) (quorate_is_copy{job="quorate"}) > 0
          and time() - max by (job, namespace) (quorate_copy_followed_timestamp_seconds{job="quorate"}) > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The copy is no longer followed, or lags behind its source by more than 10 seconds."
          action: "Read journalctl -u quorate-follow. The copy cannot continue once the source compacts what it lacks."
      - alert: QuorateBackupOld
        expr: time() - quorate_backup_last_success_timestamp_seconds > 3 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The newest backup on {{ $labels.instance }} is {{ $value | humanizeDuration }} old."
          action: "Check the output of quoratectl backup run."
      - alert: QuorateBackupBehind
        expr: time() - quorate_backup_continuous_timestamp_seconds > 120
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "The continuous backup on {{ $labels.instance }} lacks the writes of {{ $value | humanizeDuration }}."
          action: "Check the bucket and the output of quoratectl backup run, in the journal or the log of its pod."
      - alert: QuorateBackupBaseFails
        expr: quorate_backup_base_failures > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The continuous backup on {{ $labels.instance }} cannot save a base, so its log keeps growing."
          action: "Check the free space and the output of quoratectl backup run."
      - alert: QuorateBackupDeleteFails
        expr: quorate_backup_delete_failures > 0
        for: 3h
        labels: {severity: warning}
        annotations:
          summary: "The backup on {{ $labels.instance }} cannot delete old objects, so it keeps growing."
          action: "Check the permissions of the bucket and the output of quoratectl backup run."
      - alert: QuorateBackupAmbiguous
        expr: quorate_backup_histories > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The backup on {{ $labels.instance }} shares its location with another cluster, so a restore needs --history."
          action: "quoratectl backup list shows the histories. See 'Histories' in docs/backups.md."
      - alert: QuorateBackupVerifyFails
        expr: quorate_backup_verify_failures > 0
        labels: {severity: warning}
        annotations:
          summary: "The backup on {{ $labels.instance }} has failed its verification, and may not be restorable."
          action: "Check the output of quoratectl backup verify, in the journal or the log of its job."
      - alert: QuorateBackupUnverified
        expr: time() - quorate_backup_verify_last_success_timestamp_seconds > 3 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The backup on {{ $labels.instance }} has not been verified for three days."
          action: "Check quorate-backup-verify.timer, or the CronJob of the chart."
      - alert: QuorateBackupGap
        # Not the increase of a counter: most gaps are found at a start, before the first scrape.
        expr: time() - max_over_time(quorate_backup_last_gap_timestamp_seconds[1h]) < 3600
        labels: {severity: warning}
        annotations:
          summary: "The continuous backup on {{ $labels.instance }} has a gap."
          action: "quoratectl backup list shows it. If gaps recur, raise --snapshot-catchup-entries on the members."
