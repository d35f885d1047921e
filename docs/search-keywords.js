// Words that operators search for, by the page that answers them. search.js ranks with them.
globalThis.searchKeywords = {
  'incidents/connect':
    'cannot connect, connection refused, dial tcp, context deadline exceeded, etcdctl hangs, remote access, firewall, no route to host, unavailable or misconfigured, conflicting environment variable, troubleshoot',
  'incidents/corruption':
    'corrupted db file, bbolt boltdb panic, invalid database, freepages failed to get all reachable pages, page already freed, invalid page type, checksum error, bad sector, bit rot, repair salvage, corrupt cluster, corrupt alarm, data inconsistency, hash mismatch, hashkv, members out of sync, nodes return different values, diverged revisions, found data inconsistency with peers, checkinitialhashkv failed, corruption check',
  'incidents/deleted-keys':
    'accidentally deleted keys, undelete, undo delete, recover single key, previous value, overwritten by mistake, partial selective restore, get data back, deleted namespace',
  'incidents/nospace':
    'mvcc database space exceeded, nospace alarm, alarm disarm, database full, quota exceeded, increase quota-backend-bytes, 2gb limit reached, writes rejected, read only, maintenance mode, out of space, applying raft message exceeded backend quota',
  'incidents/quorum':
    'quorum lost, no leader, majority down, two of three nodes dead, only one node left, last surviving member, force new cluster, disaster recovery, permanent failure, cannot remove member, stuck starting new election',
  'incidents/restore':
    'point in time recovery, pitr, roll back whole cluster, rewind to timestamp, restore continuous backup, came back empty, etcdctl snapshot restore, etcdutl, restore from backup file, snapshot.db, disaster recovery, recover from data directory, snapshot missing hash, skip-hash-check, data-dir not empty exists, bump revision, clone copy to another cluster, make-mirror',
  'incidents/slow':
    'apply request took too long, read-only range request, slow fdatasync, failed to send out heartbeat on time, server is likely overloaded, request timed out, leader flapping, frequent elections, latency spikes, slow disk, clock difference drift, mtu black hole, large writes hang',
  'incidents/snapshot-file': 'check snapshot integrity',
  'incidents/startup':
    "won't start, service failed, crashloopbackoff, after reboot power outage, already been bootstrapped, cluster id mismatch, member count is unequal, permanently removed, wal crc mismatch, snap snapshot doesn't exist, tocommit out of range, unexpected eof",
  'migrate/differences':
    'quorate vs etcd, compatibility, fully compatible, incompatible, unsupported features, missing, known limitations, breaking changes, behaves differently, comparison, fips, experimental flags removed, flag provided but not defined',
  'migrate/other-releases': 'downgrade version, upgrade 3.5 3.6 3.7 3.8, newer release',
  'migrate/platforms':
    'kubeadm, kubernetes control plane, master node, static pod manifest, stacked external etcd, kube-apiserver, talos talosctl, kubespray ansible, patroni postgres postgresql dcs, failed to get list of machines',
  'migrate/rollback':
    'switch back to etcd, revert migration, undo migration, rollback, return to upstream, stop using quorate, uninstall, vendor lock-in, reversible, parent must have at least 2 children',
  'migrate/rolling':
    'switch from etcd to quorate, replace existing etcd, live migration, zero downtime, rolling in-place, drop-in, supported etcd versions, shadow canary, pin cluster version, v2 to v3 data, offline migration, cold migration, migrate with downtime, maintenance window, stop all members, old etcd 3.4, debian ubuntu packaged version, unsafe release, mixed cluster, etcd and quorate together, mixed versions, migrate plan check failed, shadow exit codes, max-cluster-version, version is not held, drop v2 keys',
  'operate/backup':
    'backup tutorial, practice restore locally, try recovery on laptop, walkthrough, beginner exercise, simulate data loss, demo, scheduled automatic backups, periodic, cron cronjob, incremental backup, s3 minio, offsite, encrypted backup, retention, export snapshot file, take a backup, snapshot save, backup flags, s3 credentials, iam role irsa, restore time format, backup metrics',
  'operate/diagnose':
    'pprof, cpu profiling, flame graph, high cpu, heap profile, memory leak, support bundle, debug zip, collect diagnostics, report a bug, diagnose, diagnostics, etcd-diagnosis, what is wrong with my cluster, health report, sanity check, preflight, validate config file, lint, check-config, best practices, nagios exit code',
  'operate/helm':
    'deploy on kubernetes, k8s, helm install, helm upgrade, statefulset, scale replicas, bitnami alternative, replace bitnami chart, operator, cert-manager, subchart, apisix milvus, restore helm release, restore snapshot into statefulset, pvc deleted, persistent volumes lost, recover pods on kubernetes, bitnami startfromsnapshot, disasterrecovery, restore job, helm values, values.yaml, chart parameters, storage class, persistence, resize pvc, pod disruption budget pdb, network policy, servicemonitor, headless service, argocd gitops, hook failed, pod not ready, bitnami values mapping',
  'operate/members':
    'add node, remove dead node, replace failed member, rejoin, lost data directory, scale up down, decommission, promote learner, change ip address hostname, update peer url, unstarted, unhealthy cluster, not enough started members, peerurls exists, automatic repair, auto recovery, enable self-heal, self-heal alarm, reset member, self-heal limits, auto promote learners, auto join, periodic hash check, retire member',
  'operate/monitoring':
    'alert rules, alertmanager, alert firing, prometheusrule, on-call paging, etcdmembersdown, etcdinsufficientmembers, etcdnoleader, etcdhighfsyncdurations, etcdhighcommitdurations, etcdhighnumberofleaderchanges, etcdhighnumberoffailedgrpcrequests, etcdgrpcrequestsslow, etcddatabasequotalowspace, etcddatabasehighfragmentationratio, etcdmembercommunicationslow, prometheus scrape, metrics endpoint, grafana dashboard, health check, healthz livez readyz, liveness readiness probe, endpoint health, is cluster healthy, important metrics, exporter, datadog zabbix, rolling restart, audit log, audit trail, who deleted key, who changed, log all requests, client ip address, hot keys, busiest clients, top talkers, which client sends most traffic, count watchers, slow query log, where are logs, log to file, log location, logging format, journalctl journald syslog, log rotation, logrotate, zap, distributed tracing, opentelemetry otlp jaeger, agreement among raft nodes before linearized reading, certificate expiry metric',
  'operate/production': 'production checklist, recommended settings',
  'operate/security':
    "certificate expired, x509 certificate has expired or is not yet valid, renew certs, cert renewal, regenerate reissue, rotate expiring ssl certificates, extend validity, add san, kubeadm certs renew, enable authentication, create user, grant role permission, rbac acl, read-only user, permission denied, user name is empty, invalid user id or password, forgot root password, enable https ssl, mutual tls, rotate ca, hardening, certificate signed by unknown authority, bad certificate, rejected connection, tls handshake failed, doesn't contain any ip sans, first record does not look like, incompatible key usage, cipher suites, sweet32, invalid auth token expired, jwt",
  'operate/space':
    'no space left on device, disk full, enospc, volume filled up, prevent nospace, clear alarm automatically, compact history, defrag defragmentation, auto compaction retention, db size keeps growing, shrink database, reclaim space after delete, old revisions cleanup, fragmented, multi-tenant, multitenancy, limit per tenant, namespace quota, per user storage limit, write rate limit, quota rule syntax, overshoot, soft limit, quota enforcement, compaction pacing, defrag scheduling, defrag aborted, free space needed for defragmentation, waiting for a turn, low disk thresholds, reserve.tmp ballast file',
  'operate/standby':
    'multi datacenter, cross region, geo distributed, stretch cluster, wan, availability zones, two data centers, high latency network, round trip rtt, tuning heartbeat interval, election timeout, time parameters, dr site, secondary datacenter, asynchronous replication, active passive, read replica, site failover, failback, standby staleness, standby lag metrics, fenced, takeover checks',
  'operate/ui':
    'web ui, gui, admin console, browser, browse edit keys, viewer, etcdkeeper, etcd manager, search values, rename key, export import json, largest keys, what is using space, size by prefix',
  'operate/upgrade':
    'update quorate, new version, latest release, rolling upgrade, zero downtime upgrade, patch update, upgrade order, revert failed upgrade, previous release, change config without restart, hot reload, sighup, dynamic configuration, on the fly, change log level at runtime, enable debug logging, verbose, show current settings, running config, debug endpoints',
  'reference/commands':
    'etcdctl commands, etcdutl commands, cli reference, subcommands, usage, cheat sheet, man page',
  'reference/embedding':
    'embed in-process, integration test, testcontainers, test fixture, mock etcd, rust',
  'reference/files':
    'read db file offline, inspect snapshot contents, view keys without running server, decode wal entries, etcd-dump-logs, etcd-dump-db, bbolt boltdb browser, buckets, auger, snapshot status, offline defrag, forensics, surgery, page checksums, background scrub, detect silent corruption, bit rot detection, data integrity, damaged page, sealed, zfs btrfs, database from another cluster',
  'reference/flags':
    'command line flags, options, parameters, arguments, default values, environment variables, yaml config file, etcd.conf, data-dir location, listen vs advertise urls, initial-cluster-state new existing, snapshot-count, default port',
  'reference/limits':
    'wal files piling up, wal directory large, safe to delete wal, purge old snap files, max-wals max-snapshots, failed to purge, background jobs, periodic tasks, when auto compaction runs, unbounded growth, who is leader, find current leader, change leader, move-leader, transfer leadership, force election, step down, preferred leader, pin priority, what happens when leader dies, etcdserver leader changed, lost leader, too many requests, overloaded, rate limiting, throttle clients, backpressure, noisy neighbor, heavy write load, burst, bulk delete blocks, expensive range queries, proposals pending, proposal dropped, 429, safe to retry, idempotent, did write succeed after timeout, duplicate writes, applied twice, exactly once, unknown outcome, client retry policy, retrying of unary invoker failed, deadlineexceeded, unavailable, goaway',
  'reference/metrics': 'list of metrics, metric names, metrics reference, labels',
  'reference/network':
    'dns srv records, discovery-srv, discovery token url, discovery.etcd.io, static bootstrap, initial-cluster-token, unknown ip addresses, find peers automatically, dynamic bootstrapping, cluster is full, size key not found, no such host, dns lookup failed, cannot resolve hostname, failed to resolve, name resolution, dial tcp lookup timeout, server misbehaving, resolv.conf, etc hosts, coredns, nxdomain, ipv6 localhost, https_proxy, http_proxy, no_proxy, corporate proxy, bastion, jump host, squid, socks, tunnel, 407, grpc-proxy, tcp gateway, reverse proxy, proxy mode, single stable endpoint, coalesce watches, many watchers, fan out, cache reads, namespace prefix, scale clients, sidecar, haproxy nginx envoy',
  'reference/rust-client': 'rust crate, sdk, tokio async, etcd-client',
  'reference/sizing':
    'oom killed, oomkilled, out of memory, high memory usage, memory leak, high cpu usage, throttling, gomaxprocs gomemlimit, cgroup, too many open files, ulimit nofile, systemd start operation timed out, filesystem ext4 xfs, ssd wear, maximum database size, 8gb limit, storage capacity, how much data, millions of keys, max number of keys, scalability, sharding, pagination, slow startup big db, follower lagging behind, catch up, sending database snapshot, hardware requirements, system requirements, minimum recommended specs, how much ram memory, cpu cores, disk size, ssd nvme hdd, iops, fio disk test, check perf, capacity planning, instance type',
  'start/api':
    'list all keys, watch prefix, compare and swap, lease ttl expire, distributed lock mutex, rest http curl, base64, python java clientv3, request is too large, max value size, too many operations, load balancer',
  'start/cluster':
    'set up three node cluster, high availability ha setup, production deployment, bare metal vms, systemd, generate self-signed certificates, openssl cfssl, which ports 2379 2380, quickstart, external etcd for kubernetes',
  'start/concepts':
    'architecture, raft consensus, how many nodes, odd number, fault tolerance, majority, split brain, network partition, strong consistency, linearizable vs serializable, stale reads, mvcc revision, cap theorem, required revision has been compacted, lease not found',
  'start/install':
    'installation, download binary, apt ubuntu, rpm yum centos, tarball, docker compose, container image, build from source, arm64 raspberry pi, mac brew, windows, supported platforms, etcdctl command not found, verify signature',
  'trust/guarantees':
    'api guarantees, consistency model, strict serializability, linearizability, durability, atomic transactions, watch ordering, mutual exclusion, jepsen',
  'trust/maturity':
    'combine features, features together, production ready, stable, experimental, beta, how tested',
  'trust/performance':
    'benchmark results, how fast, faster than etcd, throughput, writes per second, qps tps ops, p99 latency, speed comparison, load test, resource footprint, failover time',
};
