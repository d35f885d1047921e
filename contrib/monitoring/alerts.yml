# Alert rules for Prometheus. docs/tasks/alerts.md says what to do about each.
#
# A job with "etcd" in its name is one cluster. The job of the backup process is named like "etcd-backup", or "backup" as in the Helm chart.
# On Kubernetes, the labels namespace and service tell the clusters of one job apart. For another label, add it beside those two.
#
# A pod that is deleted or pending is no target, so its series end. The rules miss it for a day after it was last seen.
groups:
  - name: etcd-availability
    rules:
      # There may be fewer targets than before if the cluster has as few members.
      - alert: EtcdMemberDown
        expr: |
          up{job=~".*etcd.*", job!~".*backup.*"} == 0
            or (
              count by (job, namespace, service) (up{job=~".*etcd.*", job!~".*backup.*"})
                < max_over_time(count by (job, namespace, service) (up{job=~".*etcd.*", job!~".*backup.*"})[1d:1m])
              unless count by (job, namespace, service) (up{job=~".*etcd.*", job!~".*backup.*"})
                >= max by (job, namespace, service) (count without (Remote) (etcd_network_known_peers == 1))
            )
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ or $labels.instance (print \"A pod of \" $labels.service) }} does not answer. Start it, or replace it."

      - alert: EtcdNoQuorum
        expr: |
          count by (job, namespace, service) (last_over_time(up{job=~".*etcd.*", job!~".*backup.*"}[1d]))
            unless on (job, namespace, service) etcd_server_has_leader == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No member of {{ or $labels.service $labels.job }} reports a leader. Bring a majority of the members back."

      - alert: EtcdMemberCutOff
        expr: etcd_server_has_leader == 0 and on (job, namespace, service) etcd_server_has_leader == 1
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no leader, while other members have one. Check its network and its peer certificate."

      # Only a standby has the metric for its lag.
      - alert: EtcdLearnerNotPromoted
        expr: etcd_server_is_learner == 1 unless etcd_server_standby_lag_seconds
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is still a learner, and does not count for the quorum. Promote it, or remove it."

  - name: etcd-standby
    rules:
      # A takeover loses what a standby lacks, so a long --standby-max-staleness does not delay this beyond a minute of lag.
      - alert: EtcdStandbyBehind
        expr: etcd_server_standby_lag_seconds > etcd_server_standby_max_staleness_seconds or etcd_server_standby_lag_seconds > 60
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "The standby {{ $labels.instance }} is behind, and a takeover would lose what it lacks. Check its link to the voters, and its disk."

      - alert: EtcdClusterSuperseded
        expr: etcd_server_standby_successor_known == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Another cluster has taken over from that of {{ $labels.instance }}. Keep clients away from this member, and run `etcdctl standby status`."

  - name: etcd-space
    rules:
      - alert: EtcdNoSpace
        expr: max by (job, namespace, service) (etcd_debugging_server_alarms{alarm_type="NOSPACE"}) == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ or $labels.service $labels.job }} refuses writes. Compact, defragment, and disarm the alarm."

      # A member without a quota reports a negative one.
      - alert: EtcdQuotaNearlyFull
        expr: etcd_mvcc_db_total_size_in_bytes / (etcd_server_quota_backend_bytes > 0) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The database of {{ $labels.instance }} has {{ $value | humanizePercentage }} of its quota. Compact and defragment, or raise the quota."

      - alert: EtcdQuotaFillingUp
        expr: predict_linear(etcd_mvcc_db_total_size_in_use_in_bytes[2h], 4 * 3600) > (etcd_server_quota_backend_bytes > 0)
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The database of {{ $labels.instance }} will reach its quota within four hours. Check compaction, and what is being written."

      # The share is above that of --auto-defrag-ratio=0.5, so that this fires only if that setting is off or fails.
      - alert: EtcdFragmented
        expr: |
          1 - etcd_mvcc_db_total_size_in_use_in_bytes / etcd_mvcc_db_total_size_in_bytes > 0.6
            and etcd_mvcc_db_total_size_in_bytes > 256 * 1024 * 1024
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the database of {{ $labels.instance }} is free. Defragment it."

      - alert: EtcdDefragmentationStuck
        expr: etcd_disk_defrag_inflight == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has been defragmenting for half an hour. Check its log and its disk."

  - name: etcd-integrity
    rules:
      - alert: EtcdCorrupt
        expr: max by (job, namespace, service, server_id) (etcd_debugging_server_alarms{alarm_type="CORRUPT"} or etcd_server_data_outvoted or etcd_server_data_disputed) == 1
        labels: {severity: critical}
        annotations:
          summary: "The data of member {{ $labels.server_id }} of {{ or $labels.service $labels.job }} differs from that of the others. `etcdctl doctor` says what to do."

      - alert: EtcdLearnerDataDiffers
        expr: max by (job, namespace, service, server_id) (etcd_server_learner_data_differs) == 1
        labels: {severity: critical}
        annotations:
          summary: "The data of the standby or learner {{ $labels.server_id }} of {{ or $labels.service $labels.job }} differs from the leader's. If the voters agree, replace it before it gets a vote."

      - alert: EtcdDamagedPages
        expr: etcd_server_scrub_damaged_pages > 0
        labels: {severity: critical}
        annotations:
          summary: "The database of {{ $labels.instance }} is damaged. Do not restart it. `etcdctl doctor` says what to do."

      - alert: EtcdSelfHealNeedsOperator
        expr: etcd_server_self_heal_alarm == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot heal by itself. `etcdctl endpoint self-heal` says what to do."

      # A member restarts to heal, so only a counter that is kept on its disk can be used.
      - alert: EtcdSelfHealed
        expr: |
          time() - (etcd_server_self_heal_last_replacement_timestamp_seconds > 0) < 3600
            or sum without (kind) (increase(etcd_server_self_heal_repairs_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has repaired or replaced damaged or lost data. Check its disk."

      - alert: EtcdAuditsNotConfirmed
        expr: etcd_server_self_heal_last_audit_verdict{verdict="confirmed"} == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "No audit has confirmed the data of {{ $labels.instance }} for an hour. `etcdctl endpoint self-heal` has the verdict."

      - alert: EtcdAccessLogDropsLines
        expr: increase(etcd_server_access_log_dropped_lines_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write its access log. Check the disk of that file."

  - name: etcd-latency
    rules:
      - alert: EtcdSlowDisk
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "One in a hundred syncs of {{ $labels.instance }} takes {{ $value | humanizeDuration }} or more. Check its disk."

      # Such a leader normally hands over within seconds: at 20 ms, and four times the delay of the fastest follower.
      - alert: EtcdSlowLeader
        expr: |
          (
            rate(etcd_disk_wal_fsync_duration_seconds_sum[5m]) / rate(etcd_disk_wal_fsync_duration_seconds_count[5m]) > 0.02
              and etcd_server_is_leader == 1
          ) > on (job, namespace, service) group_left () 4 * min by (job, namespace, service) (
            rate(etcd_disk_wal_fsync_duration_seconds_sum[5m]) / rate(etcd_disk_wal_fsync_duration_seconds_count[5m])
              and etcd_server_is_learner == 0
          )
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The leader {{ $labels.instance }} syncs much more slowly than a follower. Move the leadership."

      # A rolling restart of three members changes the leader up to three times.
      - alert: EtcdFrequentLeaderChanges
        expr: max by (job, namespace, service) (increase(etcd_server_leader_changes_seen_total[30m])) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ or $labels.service $labels.job }} has changed its leader more than five times in half an hour. Check disks, processors and network."

      # The requests at a standby include a round trip to the first site.
      - alert: EtcdSlowRequests
        expr: |
          histogram_quantile(0.99, sum by (job, namespace, service, instance, le) (
            rate(etcd_server_request_duration_seconds_bucket{type=~"Range|Put|DeleteRange|Txn|ReadonlyTxn"}[5m])
          )) > 0.5
            unless on (job, namespace, service, instance) etcd_server_standby_lag_seconds
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "One in a hundred requests at {{ $labels.instance }} takes {{ $value | humanizeDuration }} or more. `etcdctl top` shows which."

      # "too many requests" has the code Unknown, and "too many incomplete requests" has ResourceExhausted.
      - alert: EtcdOverloaded
        expr: |
          sum by (job, namespace, service, instance) (rate(grpc_server_handled_total{grpc_service="etcdserverpb.KV", grpc_code=~"Unknown|ResourceExhausted"}[5m]))
            / sum by (job, namespace, service, instance) (rate(grpc_server_handled_total{grpc_service="etcdserverpb.KV"}[5m])) > 0.01
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $value | humanizePercentage }} of its requests. `etcdctl top --screen clients` shows who sends most."

  - name: etcd-certificates
    rules:
      - alert: EtcdCertificateExpiresSoon
        expr: 3 * 86400 <= etcd_tls_certificate_expiration_timestamp_seconds - time() < 21 * 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.file }} of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}. Replace it."

      - alert: EtcdCertificateExpires
        expr: etcd_tls_certificate_expiration_timestamp_seconds - time() < 3 * 86400
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.file }} of {{ $labels.instance }} has expired, or will within three days. Replace it now."

  - name: etcd-backup
    rules:
      - alert: EtcdBackupBehind
        expr: |
          etcd_backup_healthy == 0 or up{job=~"backup|.*etcd.*backup.*"} == 0
            or (count by (job, namespace, service) (last_over_time(up{job=~"backup|.*etcd.*backup.*"}[1d])) unless on (job, namespace, service) up)
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The backup of {{ or $labels.instance $labels.service }} is behind, or the backup process is down. Its /health and its log have the reason."

      # The window covers two of the hourly prunes.
      - alert: EtcdBackupFailures
        expr: increase(etcd_backup_failures_total[90m]) > 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "The backup process {{ $labels.instance }} keeps having failures of the kind {{ $labels.kind }}. Read its log."

      # The number is 0 until a backup process that starts has found its timeline.
      - alert: EtcdBackupNewTimeline
        expr: etcd_backup_timeline > min_over_time((etcd_backup_timeline > 0)[1h:1m])
        labels: {severity: warning}
        annotations:
          summary: "The backup of {{ $labels.instance }} has begun a new timeline. `etcdutl backup list` has the reason."
