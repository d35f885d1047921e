package integration

import (
	"crypto/tls"
	"flag"
	"fmt"
	"reflect"
	"strings"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"
)

// isTest says whether the name of the running test contains this text. Each test has a process of its own.
func isTest(name string) bool { return strings.Contains(flag.Lookup("test.run").Value.String(), name) }

type flagList []string

// set leaves zero values to the binary's defaults.
func (f *flagList) set(name string, value any) {
	if !reflect.ValueOf(value).IsZero() {
		*f = append(*f, fmt.Sprintf("--%s=%v", name, value))
	}
}

// secure adds the flags for TLS, and returns the start of the listener's URL.
func (f *flagList) secure(prefix string, info *transport.TLSInfo) string {
	if info == nil || info.Empty() {
		return "http://"
	}
	f.set(prefix+"cert-file", info.CertFile)
	f.set(prefix+"key-file", info.KeyFile)
	f.set(prefix+"client-cert-file", info.ClientCertFile)
	f.set(prefix+"client-key-file", info.ClientKeyFile)
	f.set(prefix+"trusted-ca-file", info.TrustedCAFile)
	f.set(prefix+"client-cert-auth", info.ClientCertAuth)
	var suites []string
	for _, id := range info.CipherSuites {
		suites = append(suites, tls.CipherSuiteName(id))
	}
	f.set("cipher-suites", strings.Join(suites, ","))
	versions := map[uint16]string{tls.VersionTLS12: "TLS1.2", tls.VersionTLS13: "TLS1.3"}
	f.set("tls-min-version", versions[info.MinVersion])
	f.set("tls-max-version", versions[info.MaxVersion])
	return "https://"
}

func (m *Member) flags(p *Process) []string {
	var f flagList
	f.set("name", m.Name)
	f.set("data-dir", m.DataDir)
	f.set("listen-client-urls", f.secure("", m.ClientTLSInfo)+p.client+",http://"+p.control)
	f.set("listen-peer-urls", f.secure("peer-", m.PeerTLSInfo)+p.peer)
	f.set("listen-metrics-urls", "http://"+p.metrics)
	f.set("advertise-client-urls", m.ClientURLs.String())
	f.set("initial-advertise-peer-urls", m.PeerURLs.String())
	f.set("initial-cluster", m.InitialPeerURLsMap.String())
	f.set("initial-cluster-token", m.InitialClusterToken)
	if !m.NewCluster {
		f.set("initial-cluster-state", "existing")
	}
	f.set("force-new-cluster", m.ForceNewCluster)
	f.set("heartbeat-interval", m.TickMs)
	f.set("election-timeout", int(m.TickMs)*m.ElectionTicks)
	f.set("quota-backend-bytes", m.QuotaBackendBytes)
	f.set("backend-batch-interval", m.BackendBatchInterval)
	f.set("max-txn-ops", m.MaxTxnOps)
	f.set("max-request-bytes", m.MaxRequestBytes)
	f.set("snapshot-count", m.SnapshotCount)
	f.set("snapshot-catchup-entries", m.SnapshotCatchUpEntries)
	f.set("auth-token", m.AuthToken)
	f.set("bcrypt-cost", m.BcryptCost)
	f.set("grpc-keepalive-min-time", m.given.GRPCKeepAliveMinTime)
	f.set("grpc-keepalive-interval", m.given.GRPCKeepAliveInterval)
	f.set("grpc-keepalive-timeout", m.given.GRPCKeepAliveTimeout)
	f.set("corrupt-check-time", m.CorruptCheckTime)
	f.set("max-learners", m.MaxLearners)
	f.set("metrics", m.Metrics)
	f.set("strict-reconfig-check", fmt.Sprint(m.StrictReconfigCheck))
	if m.given.EnableLeaseCheckpoint {
		f.set("feature-gates", fmt.Sprintf("LeaseCheckpoint=true,LeaseCheckpointPersist=%v", m.given.LeaseCheckpointPersist))
	}
	progress := m.WatchProgressNotifyInterval
	if progress == 0 {
		progress = v3rpc.GetProgressReportInterval() // some tests set this global
	}
	f.set("watch-progress-notify-interval", progress)
	// These tests trigger corruption checks, for which Checks can only wait.
	switch {
	case isTest("TestPeriodicCheck"):
		f.set("corrupt-check-time", "1s")
	case isTest("TestCompactHashCheck"):
		f.set("feature-gates", "CompactHashCheck=true")
		f.set("compact-hash-check-time", "1s")
	}
	return f
}
