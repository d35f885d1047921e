# Tests of the alert rules, for `promtool test rules`. A sample is a minute. Each test lists all alerts that fire at a time,
# so it also shows that the others stay silent. `cargo xtask manual` checks the names and labels against real members.
rule_files: [../../contrib/monitoring/alerts.yml]
tests:
  - name: a member restarts, and later stays down
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="m1"}', values: 1x20}
      - {series: 'up{job="etcd", instance="m2"}', values: 1 0 0 1x5 0x11}
      - {series: 'etcd_server_has_leader{job="etcd", instance="m1"}', values: 1x20}
    promql_expr_test:
      - {expr: &firing 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 2m, exp_samples: []}
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="EtcdMemberDown"}', value: 1}

  - name: two members are lost
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="m1"}', values: 1x9}
      - {series: 'up{job="etcd", instance="m2"}', values: 0x9}
      - {series: 'up{job="etcd", instance="m3"}', values: 0x9}
      - {series: 'etcd_server_has_leader{job="etcd", instance="m1"}', values: 0x9}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="EtcdMemberDown"}', value: 2}
          - {labels: '{alertname="EtcdNoQuorum"}', value: 1}

  - name: no member answers
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="m1"}', values: 0x9}
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="EtcdNoQuorum"}', value: 1}

  - name: one member is cut off
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="m1"}', values: 1x9}
      - {series: 'etcd_server_has_leader{job="etcd", instance="m1"}', values: 1x9}
      - {series: 'etcd_server_has_leader{job="etcd", instance="m2"}', values: 0x9}
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: []}
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="EtcdMemberCutOff"}', value: 1}

  - name: a learner is forgotten
    interval: 1m
    input_series:
      - {series: 'etcd_server_is_learner{job="etcd", instance="m1"}', values: 1x70}
      - {series: 'etcd_server_is_learner{job="etcd", instance="m2"}', values: 0x70}
    promql_expr_test:
      - {expr: *firing, eval_time: 30m, exp_samples: []}
      - expr: *firing
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="EtcdLearnerNotPromoted"}', value: 1}

  - name: a distant standby is healthy, and is later cut off with a long bound
    interval: 1m
    input_series:
      - {series: 'etcd_server_is_learner{job="etcd", instance="b1"}', values: 1x80}
      - {series: 'etcd_server_standby_lag_seconds{job="etcd", instance="b1"}', values: 1.5x70 61+60x9}
      - {series: 'etcd_server_standby_max_staleness_seconds{job="etcd", instance="b1"}', values: 3600x80}
      - {series: 'etcd_server_request_duration_seconds_bucket{job="etcd", instance="b1", type="Put", le="0.256"}', values: 0x80}
      - {series: 'etcd_server_request_duration_seconds_bucket{job="etcd", instance="b1", type="Put", le="0.512"}', values: 0+100x80}
      - {series: 'etcd_server_request_duration_seconds_bucket{job="etcd", instance="b1", type="Put", le="+Inf"}', values: 0+100x80}
    promql_expr_test:
      - {expr: *firing, eval_time: 65m, exp_samples: []}
      - expr: *firing
        eval_time: 78m
        exp_samples:
          - {labels: '{alertname="EtcdStandbyBehind"}', value: 1}

  - name: a standby stays just beyond its bound
    interval: 1m
    input_series:
      - {series: 'etcd_server_standby_lag_seconds{job="etcd", instance="b1"}', values: 8x9}
      - {series: 'etcd_server_standby_max_staleness_seconds{job="etcd", instance="b1"}', values: 5x9}
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: []}
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="EtcdStandbyBehind"}', value: 1}

  - name: a voter learns of a takeover, which is later undone
    interval: 1m
    input_series:
      - {series: 'etcd_server_standby_successor_known{job="etcd", instance="a1"}', values: 1x5 0x5}
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="EtcdClusterSuperseded"}', value: 1}
      - {expr: *firing, eval_time: 8m, exp_samples: []}

  - name: alarms are raised and cleared
    interval: 1m
    input_series:
      - {series: 'etcd_debugging_server_alarms{job="etcd", instance="m1", server_id="1", alarm_type="NOSPACE"}', values: 1 1 0 0 0}
      - {series: 'etcd_debugging_server_alarms{job="etcd", instance="m2", server_id="1", alarm_type="NOSPACE"}', values: 1 1 0 0 0}
      - {series: 'etcd_debugging_server_alarms{job="etcd", instance="m1", server_id="2", alarm_type="CORRUPT"}', values: _ _ 1 1 0}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="EtcdNoSpace"}', value: 1}
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="EtcdCorrupt"}', value: 1}
      - {expr: *firing, eval_time: 4m, exp_samples: []}

  - name: a disk fills, its member exits, and returns with a larger disk
    interval: 1m
    input_series:
      - {series: 'etcd_server_disk_available_bytes{job="etcd", instance="m1"}', values: 65e6x4 63e6 stale _x23 1e9x5}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="EtcdDiskFull"}', value: 1}
      - expr: *firing
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="EtcdDiskFull"}', value: 1}
      - {expr: *firing, eval_time: 32m, exp_samples: []}

  - name: auto-free lives on the free pages of its database
    interval: 1m
    input_series:
      - {series: 'etcd_server_disk_available_bytes{job="etcd", instance="m1"}', values: 30e6x5}
      - {series: 'etcd_server_auto_free_disk_full{job="etcd", instance="m1"}', values: 0x5}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}

  - name: two full disks stop writes for a while, and neither the quota nor the clients are blamed
    interval: 1m
    input_series:
      - {series: 'etcd_server_auto_free_disk_full{job="etcd", instance="m1"}', values: 1x20 0x10}
      - {series: 'etcd_server_auto_free_disk_full{job="etcd", instance="m2"}', values: 1x20 0x10}
      - {series: 'etcd_server_disk_available_bytes{job="etcd", instance="m1"}', values: 0x20 1e9x10}
      - {series: 'etcd_debugging_server_alarms{job="etcd", instance="m3", server_id="1", alarm_type="NOSPACE"}', values: 1x20 0x10}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", instance="m1"}', values: 10x31}
      - {series: 'etcd_server_quota_backend_bytes{job="etcd", instance="m1"}', values: 100x31}
      - {series: 'grpc_server_handled_total{job="etcd", instance="m3", grpc_service="etcdserverpb.KV", grpc_code="OK"}', values: 0+100x31}
      - {series: 'grpc_server_handled_total{job="etcd", instance="m3", grpc_service="etcdserverpb.KV", grpc_code="ResourceExhausted"}', values: 0+100x20 2000x10}
      - {series: 'etcd_server_request_duration_seconds_bucket{job="etcd", instance="m1", type="Put", le="1.024"}', values: 0x31}
      - {series: 'etcd_server_request_duration_seconds_bucket{job="etcd", instance="m1", type="Put", le="+Inf"}', values: 0+10x20 200x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="EtcdDiskFull"}', value: 2}
      - {expr: 'ALERTS{alertstate="pending"}', eval_time: 3m, exp_samples: []}
      - {expr: *firing, eval_time: 23m, exp_samples: []}
      - {expr: *firing, eval_time: 30m, exp_samples: []}

  - name: a disk is full, and a database is at its quota
    interval: 1m
    input_series:
      - {series: 'etcd_server_auto_free_disk_full{job="etcd", instance="m1"}', values: 1x2}
      - {series: 'etcd_debugging_server_alarms{job="etcd", instance="m1", server_id="2", alarm_type="NOSPACE"}', values: 1x2}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", instance="m2"}', values: 100x2}
      - {series: 'etcd_server_quota_backend_bytes{job="etcd", instance="m2"}', values: 100x2}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="EtcdDiskFull"}', value: 1}
          - {labels: '{alertname="EtcdNoSpace"}', value: 1}

  - name: a standby has other data, and is removed
    interval: 1m
    input_series:
      - {series: 'etcd_server_learner_data_differs{job="etcd", instance="m1", server_id="4"}', values: 1 1 stale}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="EtcdLearnerDataDiffers"}', value: 1}
      - {expr: *firing, eval_time: 3m, exp_samples: []}

  - name: a database nears its quota
    interval: 1m
    input_series:
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", instance="m1"}', values: 70x10 90x10}
      - {series: 'etcd_server_quota_backend_bytes{job="etcd", instance="m1"}', values: 100x21}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: []}
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="EtcdQuotaNearlyFull"}', value: 1}

  - name: a database grows, beside one without a quota and one that grows slowly
    interval: 1m
    input_series:
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="etcd", instance="m1"}', values: 0+5x60}
      - {series: 'etcd_server_quota_backend_bytes{job="etcd", instance="m1"}', values: 1000x60}
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="etcd", instance="m2"}', values: 0+5x60}
      - {series: 'etcd_server_quota_backend_bytes{job="etcd", instance="m2"}', values: -1x60}
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="etcd", instance="m3"}', values: 0+1x60}
      - {series: 'etcd_server_quota_backend_bytes{job="etcd", instance="m3"}', values: 1000x60}
    promql_expr_test:
      - expr: *firing
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="EtcdQuotaFillingUp"}', value: 1}

  - name: a large database is mostly free, beside a small one and one that is half free
    interval: 1m
    input_series:
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", instance="m1"}', values: 1e9x70}
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="etcd", instance="m1"}', values: 1e8x70}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", instance="m2"}', values: 1e6x70}
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="etcd", instance="m2"}', values: 1e5x70}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", instance="m3"}', values: 1e9x70}
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="etcd", instance="m3"}', values: 5e8x70}
    promql_expr_test:
      - {expr: *firing, eval_time: 30m, exp_samples: []}
      - expr: *firing
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="EtcdFragmented"}', value: 1}

  - name: a defragmentation does not end
    interval: 1m
    input_series:
      - {series: 'etcd_disk_defrag_inflight{job="etcd", instance="m1"}', values: 1x40}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: []}
      - expr: *firing
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="EtcdDefragmentationStuck"}', value: 1}

  - name: the scrub finds damage, which a defragmentation ends
    interval: 1m
    input_series:
      - {series: 'etcd_server_scrub_damaged_pages{job="etcd", instance="m1"}', values: 0x5 2x5 0x5}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="EtcdDamagedPages"}', value: 1}
      - {expr: *firing, eval_time: 15m, exp_samples: []}

  - name: a member needs an operator
    interval: 1m
    input_series:
      - {series: 'etcd_server_self_heal_alarm{job="etcd", instance="m1"}', values: 0x5 1x5}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="EtcdSelfHealNeedsOperator"}', value: 1}

  - name: a member heals in the tenth minute
    interval: 1m
    input_series:
      - {series: 'etcd_server_self_heal_last_replacement_timestamp_seconds{job="etcd", instance="m1"}', values: 0x9 600x70}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="EtcdSelfHealed"}', value: 1}
      - {expr: *firing, eval_time: 75m, exp_samples: []}

  - name: audits do not confirm a member
    interval: 1m
    input_series:
      - {series: 'etcd_server_self_heal_last_audit_verdict{job="etcd", instance="m1", verdict="confirmed"}', values: 0x70}
      - {series: 'etcd_server_self_heal_last_audit_verdict{job="etcd", instance="m2", verdict="confirmed"}', values: 1x70}
      - {series: 'etcd_server_self_heal_last_audit_verdict{job="etcd", instance="m2", verdict="damaged"}', values: 0x70}
    promql_expr_test:
      - {expr: *firing, eval_time: 30m, exp_samples: []}
      - expr: *firing
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="EtcdAuditsNotConfirmed"}', value: 1}

  - name: the access log drops lines once
    interval: 1m
    input_series:
      - {series: 'etcd_server_access_log_dropped_lines_total{job="etcd", instance="m1"}', values: 0x5 7x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="EtcdAccessLogDropsLines"}', value: 1}
      - {expr: *firing, eval_time: 20m, exp_samples: []}

  - name: a tenth of one member's syncs are slow
    interval: 1m
    input_series:
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="m1", le="0.008"}', values: 0+90x20}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="m1", le="0.512"}', values: 0+100x20}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="m1", le="+Inf"}', values: 0+100x20}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="m2", le="0.008"}', values: 0+100x20}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="m2", le="0.512"}', values: 0+100x20}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="m2", le="+Inf"}', values: 0+100x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="EtcdSlowDisk"}', value: 1}

  - name: the leader syncs in 50 ms, and its follower in 40 ms and later in 1 ms
    interval: 1m
    input_series:
      - {series: 'etcd_disk_wal_fsync_duration_seconds_sum{job="etcd", instance="m1"}', values: 0+50x60}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_count{job="etcd", instance="m1"}', values: 0+1000x60}
      - {series: 'etcd_server_is_leader{job="etcd", instance="m1"}', values: 1x60}
      - {series: 'etcd_server_is_learner{job="etcd", instance="m1"}', values: 0x60}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_sum{job="etcd", instance="m2"}', values: 0+40x30 1201+1x29}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_count{job="etcd", instance="m2"}', values: 0+1000x60}
      - {series: 'etcd_server_is_leader{job="etcd", instance="m2"}', values: 0x60}
      - {series: 'etcd_server_is_learner{job="etcd", instance="m2"}', values: 0x60}
    promql_expr_test:
      - {expr: *firing, eval_time: 25m, exp_samples: []}
      - expr: *firing
        eval_time: 55m
        exp_samples:
          - {labels: '{alertname="EtcdSlowLeader"}', value: 1}

  - name: a rolling restart, and later a leader every two minutes
    interval: 1m
    input_series:
      - {series: 'etcd_server_leader_changes_seen_total{job="etcd", instance="m1"}', values: 1x5 2 3 4x32 4+0.5x30}
    promql_expr_test:
      - {expr: *firing, eval_time: 20m, exp_samples: []}
      - expr: *firing
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="EtcdFrequentLeaderChanges"}', value: 1}

  - name: one member has slow ranges, another only slow compactions
    interval: 1m
    input_series:
      - {series: 'etcd_server_request_duration_seconds_bucket{job="etcd", instance="m1", type="Range", le="0.008"}', values: 0+90x20}
      - {series: 'etcd_server_request_duration_seconds_bucket{job="etcd", instance="m1", type="Range", le="2.048"}', values: 0+100x20}
      - {series: 'etcd_server_request_duration_seconds_bucket{job="etcd", instance="m1", type="Range", le="+Inf"}', values: 0+100x20}
      - {series: 'etcd_server_request_duration_seconds_bucket{job="etcd", instance="m2", type="Compaction", le="0.008"}', values: 0+0x20}
      - {series: 'etcd_server_request_duration_seconds_bucket{job="etcd", instance="m2", type="Compaction", le="2.048"}', values: 0+100x20}
      - {series: 'etcd_server_request_duration_seconds_bucket{job="etcd", instance="m2", type="Compaction", le="+Inf"}', values: 0+100x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="EtcdSlowRequests"}', value: 1}

  - name: one member refuses writes, another is only asked for compacted revisions
    interval: 1m
    input_series:
      - {series: 'grpc_server_handled_total{job="etcd", instance="m1", grpc_service="etcdserverpb.KV", grpc_code="OK"}', values: 0+100x20}
      - {series: 'grpc_server_handled_total{job="etcd", instance="m1", grpc_service="etcdserverpb.KV", grpc_code="Unknown"}', values: 0+5x20}
      - {series: 'grpc_server_handled_total{job="etcd", instance="m2", grpc_service="etcdserverpb.KV", grpc_code="OK"}', values: 0+100x20}
      - {series: 'grpc_server_handled_total{job="etcd", instance="m2", grpc_service="etcdserverpb.KV", grpc_code="OutOfRange"}', values: 0+5x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="EtcdOverloaded"}', value: 1}

  - name: certificates expire in 30 days, in 10 days, in a day, and in the past
    interval: 1m
    input_series:
      - {series: 'etcd_tls_certificate_expiration_timestamp_seconds{job="etcd", instance="m1"}', values: 2592000 864000 86400 0}
    promql_expr_test:
      - {expr: *firing, eval_time: 0m, exp_samples: []}
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="EtcdCertificateExpiresSoon"}', value: 1}
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="EtcdCertificateExpires"}', value: 1}
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="EtcdCertificateExpires"}', value: 1}

  - name: a certificate for one day has eight hours left, then five, then two
    interval: 1m
    input_series:
      - {series: 'etcd_tls_certificate_expiration_timestamp_seconds{job="etcd", instance="m1"}', values: 28800 18000 7200}
      - {series: 'etcd_tls_certificate_lifetime_seconds{job="etcd", instance="m1"}', values: 86400x2}
    promql_expr_test:
      - {expr: *firing, eval_time: 0m, exp_samples: []}
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="EtcdCertificateExpiresSoon"}', value: 1}
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="EtcdCertificateExpires"}', value: 1}

  - name: the backup falls behind
    interval: 1m
    input_series:
      - {series: 'up{job="etcd-backup", instance="b"}', values: 1x30}
      - {series: 'etcd_backup_healthy{job="etcd-backup", instance="b"}', values: 1x10 0x19}
    promql_expr_test:
      - {expr: *firing, eval_time: 15m, exp_samples: []}
      - expr: *firing
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="EtcdBackupBehind"}', value: 1}

  - name: the backup process is down, which is no lost quorum
    interval: 1m
    input_series:
      - {series: 'up{job="etcd-backup", instance="b"}', values: 0x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="EtcdBackupBehind"}', value: 1}

  - name: each hourly prune fails, and the store fails once
    interval: 1m
    input_series:
      - {series: 'etcd_backup_failures_total{job="etcd-backup", instance="b", kind="retention"}', values: 0x9 1x59 2x59 3x59}
      - {series: 'etcd_backup_failures_total{job="etcd-backup", instance="b", kind="store"}', values: 0x9 1x179}
    promql_expr_test:
      - {expr: *firing, eval_time: 90m, exp_samples: []}
      - expr: *firing
        eval_time: 3h
        exp_samples:
          - {labels: '{alertname="EtcdBackupFailures"}', value: 1}

  - name: two reconnections of the backup, each of which fails some requests
    interval: 1m
    input_series:
      - {series: 'etcd_backup_failures_total{job="etcd-backup", instance="b", kind="cluster"}', values: 0x9 3x44 7x180}
      - {series: 'etcd_backup_failures_total{job="etcd-backup", instance="b", kind="base"}', values: 0x9 1x44 2x180}
      - {series: 'etcd_backup_failures_total{job="etcd-backup", instance="b", kind="store"}', values: 0x9 1x84 2x140}
    promql_expr_test:
      - {expr: *firing, eval_time: 1h, exp_samples: []}
      - {expr: *firing, eval_time: 131m, exp_samples: []}
      - {expr: *firing, eval_time: 140m, exp_samples: []}
      - {expr: *firing, eval_time: 3h, exp_samples: []}

  - name: the backup keeps losing its connection
    interval: 1m
    input_series:
      - {series: 'etcd_backup_failures_total{job="etcd-backup", instance="b", kind="cluster"}', values: 0+1x150}
    promql_expr_test:
      - {expr: *firing, eval_time: 1h, exp_samples: []}
      - expr: *firing
        eval_time: 140m
        exp_samples:
          - {labels: '{alertname="EtcdBackupFailures"}', value: 1}

  - name: a spare takes over from a backup process that stays down
    interval: 1m
    input_series:
      - {series: 'up{job="etcd-backup", instance="a"}', values: 1x4 0x20}
      - {series: 'etcd_backup_healthy{job="etcd-backup", instance="a"}', values: 1x4 stale}
      - {series: 'etcd_backup_active{job="etcd-backup", instance="a"}', values: 1x4 stale}
      - {series: 'up{job="etcd-backup", instance="b"}', values: 1x25}
      - {series: 'etcd_backup_healthy{job="etcd-backup", instance="b"}', values: 1x4 0 1x19}
      - {series: 'etcd_backup_active{job="etcd-backup", instance="b"}', values: 0x5 1x19}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: []}
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="EtcdBackupSpareDown"}', value: 1}

  - name: the active backup process has lost a base, which its spare does not see
    interval: 1m
    input_series:
      - {series: 'up{job="etcd-backup", instance="a"}', values: 1x20}
      - {series: 'etcd_backup_healthy{job="etcd-backup", instance="a"}', values: 0x20}
      - {series: 'etcd_backup_active{job="etcd-backup", instance="a"}', values: 1x20}
      - {series: 'up{job="etcd-backup", instance="b"}', values: 1x20}
      - {series: 'etcd_backup_healthy{job="etcd-backup", instance="b"}', values: 1x20}
      - {series: 'etcd_backup_active{job="etcd-backup", instance="b"}', values: 0x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="EtcdBackupBehind"}', value: 1}

  - name: no backup process can take over
    interval: 1m
    input_series:
      - {series: 'up{job="etcd-backup", instance="a"}', values: 0x20}
      - {series: 'up{job="etcd-backup", instance="b"}', values: 1x20}
      - {series: 'etcd_backup_healthy{job="etcd-backup", instance="b"}', values: 0x20}
      - {series: 'etcd_backup_active{job="etcd-backup", instance="b"}', values: 0x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="EtcdBackupBehind"}', value: 1}

  - name: a verification fails and is repeated, and later none runs
    interval: 1m
    input_series:
      - {series: 'etcd_backup_verification_failed{job="etcd-backup", instance="a", kind="restore"}', values: 0x4 1x4 0x20}
      - {series: 'etcd_backup_verification_failed{job="etcd-backup", instance="b", kind="restore"}', values: 0x4 1x4 0x20}
      - {series: 'etcd_backup_unverified_seconds{job="etcd-backup", instance="a"}', values: 86400x4 0x14 172860x9}
      - {series: 'etcd_backup_unverified_seconds{job="etcd-backup", instance="b"}', values: 86400x4 0x14 172860x9}
    promql_expr_test:
      - {expr: *firing, eval_time: 3m, exp_samples: []}
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="EtcdBackupVerificationFailed"}', value: 1}
      - {expr: *firing, eval_time: 15m, exp_samples: []}
      - expr: *firing
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="EtcdBackupNotVerified"}', value: 1}

  - name: the backup process starts, and later begins a timeline
    interval: 1m
    input_series:
      - {series: 'etcd_backup_timeline{job="etcd-backup", instance="b"}', values: 0 0 1x17 2x80}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: []}
      - expr: *firing
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="EtcdBackupNewTimeline"}', value: 1}
      - {expr: *firing, eval_time: 95m, exp_samples: []}

  - name: the pod of a member is gone
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", namespace="a", instance="m1"}', values: 1x20}
      - {series: 'up{job="etcd", namespace="a", instance="m2"}', values: 1x5 stale}
      - {series: 'etcd_server_has_leader{job="etcd", namespace="a", instance="m1"}', values: 1x20}
      - {series: 'etcd_network_known_peers{job="etcd", namespace="a", instance="m1", Remote="1"}', values: 1x20}
      - {series: 'etcd_network_known_peers{job="etcd", namespace="a", instance="m1", Remote="2"}', values: 1x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="EtcdMemberDown"}', value: 1}

  - name: a member is removed, and then its pod
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", namespace="a", instance="m1"}', values: 1x20}
      - {series: 'up{job="etcd", namespace="a", instance="m2"}', values: 1x5 stale}
      - {series: 'etcd_server_has_leader{job="etcd", namespace="a", instance="m1"}', values: 1x20}
      - {series: 'etcd_network_known_peers{job="etcd", namespace="a", instance="m1", Remote="1"}', values: 1x20}
      - {series: 'etcd_network_known_peers{job="etcd", namespace="a", instance="m1", Remote="2"}', values: 1x4 0x15}
    promql_expr_test:
      - {expr: *firing, eval_time: 20m, exp_samples: []}

  - name: a pod returns at another address
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", namespace="a", instance="m1"}', values: 1x20}
      - {series: 'up{job="etcd", namespace="a", instance="m2"}', values: 1x5 stale}
      - {series: 'etcd_server_has_leader{job="etcd", namespace="a", instance="m1"}', values: 1x20}
      - {series: 'etcd_network_known_peers{job="etcd", namespace="a", instance="m1", Remote="1"}', values: 1x20}
      - {series: 'etcd_network_known_peers{job="etcd", namespace="a", instance="m1", Remote="2"}', values: 1x20}
      - {series: 'up{job="etcd", namespace="a", instance="m3"}', values: _x6 1x14}
    promql_expr_test:
      - {expr: *firing, eval_time: 20m, exp_samples: []}

  - name: all pods of one release are gone, and another release is well
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", namespace="a", instance="m1"}', values: 1x5 stale}
      - {series: 'up{job="backup", namespace="a", instance="b"}', values: 1x5 stale}
      - {series: 'up{job="etcd", namespace="b", instance="m2"}', values: 1x20}
      - {series: 'etcd_server_has_leader{job="etcd", namespace="b", instance="m2"}', values: 1x20}
      - {series: 'up{job="backup", namespace="b", instance="c"}', values: 1x20}
      - {series: 'etcd_backup_healthy{job="backup", namespace="b", instance="c"}', values: 1x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="EtcdBackupBehind"}', value: 1}
          - {labels: '{alertname="EtcdNoQuorum"}', value: 1}
