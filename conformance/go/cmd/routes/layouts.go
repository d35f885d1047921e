package main

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"conformance/harness"
)

// layout is a set of flags for a member, and for a gRPC proxy in front of it.
type layout struct {
	name string
	// The schemes of the ports. The first client port has gRPC. With `http` ports, the client ports have only gRPC.
	client, http  []string
	metrics, peer string
	// proxy is the scheme of the proxy's two ports, if there is a proxy. With TLS they require certificates.
	proxy string
	// isMutual says whether the member's ports with TLS require certificates.
	isMutual bool
	flags    []string
	// ourFlags go to our server alone, because etcd does not have them.
	ourFlags []string
}

// The flags that add routes to our server.
const (
	reflectionFlag = "--enable-grpc-reflection"
	autoDefragFlag = "--auto-defrag-ratio=0.5"
	dryRunFlag     = "--self-heal-dry-run"
	selfHealFlag   = "--self-heal"
	standbyFlag    = "--standby"
)

var layouts = []layout{
	{name: "plain", client: []string{"http"}, metrics: "http", peer: "http", proxy: "http", flags: []string{"--enable-pprof"}},
	{name: "TLS", client: []string{"https"}, metrics: "https", peer: "https", proxy: "https", ourFlags: []string{selfHealFlag}},
	{name: "mutual TLS", client: []string{"https"}, metrics: "https", peer: "https", isMutual: true,
		ourFlags: []string{autoDefragFlag, dryRunFlag, standbyFlag}},
	{name: "no gateway", client: []string{"https", "http"}, isMutual: true, flags: []string{"--enable-grpc-gateway=false"}},
	{name: "split", client: []string{"https"}, http: []string{"https", "http"}, isMutual: true, ourFlags: []string{reflectionFlag, standbyFlag}},
	{name: "split without gateway", client: []string{"https", "http"}, http: []string{"https", "http"}, isMutual: true,
		flags: []string{"--enable-grpc-gateway=false", "--log-level=debug"}},
}

// port is a kind of port, which both servers have.
type port struct {
	kind, scheme string
	// routers are those whose rows apply to the port.
	routers  []string
	isMutual bool
	urls     [2]string
	// answered has the requests that ours has answered for the first caller, for each version of HTTP.
	answered map[int][]request
}

// pair is a running layout.
type pair struct {
	*run
	layout
	ports   []*port
	proxies []*exec.Cmd
	// tokens has the token of each user, for both servers. It is empty while authentication is off.
	tokens    map[string][2]string
	clusterID [2]string
}

var clientRouters = []string{"client", "gateway", "grpc"}

func (r *run) file(name string) string { return filepath.Join(r.certs, name) }

// tlsConfig presents the named certificate, if any, whichever authorities the server asks for.
func (r *run) tlsConfig(name string) *tls.Config {
	authority, err := os.ReadFile(r.file("ca.crt"))
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	if err != nil || !config.RootCAs.AppendCertsFromPEM(authority) {
		panic(fmt.Sprint("no authority: ", err))
	}
	if name != "" {
		own, err := tls.LoadX509KeyPair(r.file(name+".crt"), r.file(name+".key"))
		if err != nil {
			panic(err)
		}
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &own, nil }
	}
	return config
}

// open adds ports with these schemes, and returns the flag for them for one server.
func (p *pair) open(server int, flag, kind string, routers []string, isMutual bool, schemes ...string) []string {
	var urls []string
	for _, scheme := range slices.DeleteFunc(slices.Clone(schemes), func(scheme string) bool { return scheme == "" }) {
		url := fmt.Sprintf("%s://127.0.0.1:%d", scheme, harness.FreePort())
		p.port(kind, scheme, routers, isMutual).urls[server], urls = url, append(urls, url)
	}
	if urls == nil {
		return nil
	}
	return []string{flag + "=" + strings.Join(urls, ",")}
}

// port finds or adds a port.
func (p *pair) port(kind, scheme string, routers []string, isMutual bool) *port {
	for _, known := range p.ports {
		if known.kind == kind && known.scheme == scheme {
			return known
		}
	}
	p.ports = append(p.ports, &port{kind: kind, scheme: scheme, routers: routers, isMutual: isMutual && scheme == "https", answered: map[int][]request{}})
	return p.ports[len(p.ports)-1]
}

func (p *pair) tlsFlags(prefix string, isMutual bool) []string {
	flags := []string{prefix + "cert-file=" + p.file("server.crt"), prefix + "key-file=" + p.file("server.key")}
	if isMutual {
		flags = append(flags, prefix+"trusted-ca-file="+p.file("ca.crt"))
	}
	return flags
}

// startMember starts one of the two servers, and waits until it serves clients.
func (p *pair) startMember(server int) error {
	flags := slices.Concat(
		p.open(server, "--listen-client-urls", "client", clientRouters, p.isMutual, p.client...),
		p.open(server, "--listen-client-http-urls", "HTTP", clientRouters, p.isMutual, p.http...),
		p.open(server, "--listen-metrics-urls", "metrics", clientRouters, p.isMutual, p.metrics),
		p.open(server, "--listen-peer-urls", "peer", []string{"peer"}, p.isMutual, p.peer),
		[]string{"--bcrypt-cost=4", "--unsafe-no-fsync", "--host-whitelist=127.0.0.1", "--grpc-keepalive-min-time=1ns"},
		p.flags,
	)
	if p.client[0] == "https" {
		flags = append(flags, p.tlsFlags("--", p.isMutual)...)
		flags = append(flags, fmt.Sprint("--client-cert-auth=", p.isMutual))
	}
	if p.peer == "https" {
		flags = append(flags, p.tlsFlags("--peer-", p.isMutual)...)
		flags = append(flags, fmt.Sprint("--peer-client-cert-auth=", p.isMutual))
	}
	if server == ours {
		flags = append(flags, p.ourFlags...)
	}
	// These flags come last, so they replace the ports that Prepare has chosen.
	member, err := p.suites[server].Prepare("http", "http", strings.ReplaceAll(p.name, " ", "-"), flags...)
	if err != nil {
		return err
	}
	if err := member.Launch(); err != nil {
		return err
	}
	// The key makes the election "k" have a leader.
	isUp := func() bool {
		_, err := p.call(server, p.ports[0], "/etcdserverpb.KV/Put", `{"key":"ay8x"}`)
		return err == nil
	}
	if err := member.Ended(time.Minute, isUp); err != nil {
		return fmt.Errorf("%w: %s", err, member.LogTail())
	}
	if _, err := p.call(server, p.ports[0], "/etcdserverpb.Auth/UserAdd", samples["etcdserverpb.Auth.UserAdd"]); err != nil {
		return err
	}
	if p.peer != "" {
		c := newClient(p.port("peer", p.peer, nil, false).urls[server], p.tlsConfig("server"), false)
		defer c.close()
		p.clusterID[server] = c.send(plainRequest("GET", "/members", "")).header.Get("X-Etcd-Cluster-Id")
	}
	return nil
}

// startProxy starts a server's own gRPC proxy in front of it.
func (p *pair) startProxy(server int) error {
	routers, suite := []string{"proxy", "grpc"}, p.suites[server]
	listen := strings.Replace(p.open(server, "--listen-addr", "proxy", routers, true, p.proxy)[0], p.proxy+"://", "", 1)
	args := []string{"grpc-proxy", "start", listen, "--endpoints=" + p.ports[0].urls[server], "--grpc-keepalive-min-time=1ns"}
	args = append(args, strings.Replace(listen, "--listen-addr", "--advertise-client-url", 1))
	args = append(args, p.open(server, "--metrics-addr", "proxy's metrics", routers, true, p.proxy)...)
	if p.proxy == "https" {
		args = append(args, p.tlsFlags("--", true)...)
		args = append(args, "--cacert="+p.file("ca.crt"), "--cert="+p.file("unnamed.crt"), "--key="+p.file("unnamed.key"))
	}
	log, err := os.Create(filepath.Join(suite.Work, p.name+"-proxy.log"))
	if err != nil {
		return err
	}
	defer log.Close()
	proxy := exec.Command(suite.Binary, args...)
	proxy.Stdout, proxy.Stderr, proxy.SysProcAttr = log, log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := proxy.Start(); err != nil {
		return err
	}
	p.proxies = append(p.proxies, proxy)
	// The port for metrics is opened last.
	c := newClient(p.port("proxy's metrics", p.proxy, nil, false).urls[server], p.tlsConfig("unnamed"), false)
	defer c.close()
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		if c.send(plainRequest("GET", "/health", "")).reach == succeeded {
			return nil
		}
	}
	return errors.New("the proxy is not healthy; see " + log.Name())
}

func (p *pair) stopProxies() {
	for _, proxy := range p.proxies {
		_ = proxy.Process.Kill()
		_ = proxy.Wait()
	}
}

// call makes a gRPC call that must succeed, and returns the response.
func (p *pair) call(server int, at *port, path, text string) ([]byte, error) {
	c := newClient(at.urls[server], p.tlsConfig("root"), true)
	defer c.close()
	a := c.send(grpcRequest(path, p.methods[path], text))
	if a.reach != succeeded {
		return nil, fmt.Errorf("%s: %v", path, a)
	}
	return a.body, nil
}

// enableAuth adds root, and lets alice use the keys that begin with "k". Then it logs both in.
func (p *pair) enableAuth(server int) error {
	for _, step := range [][2]string{
		{"UserAdd", `{"name":"root","password":"p"}`},
		{"RoleAdd", `{"name":"k"}`},
		{"RoleGrantPermission", `{"name":"k","perm":{"permType":"READWRITE","key":"aw==","range_end":"bA=="}}`},
		{"UserGrantRole", `{"user":"root","role":"root"}`},
		{"UserGrantRole", `{"user":"alice","role":"k"}`},
		{"AuthEnable", `{}`},
	} {
		if _, err := p.call(server, p.ports[0], "/etcdserverpb.Auth/"+step[0], step[1]); err != nil {
			return err
		}
	}
	for _, user := range []string{"root", "alice"} {
		body, err := p.call(server, p.ports[0], "/etcdserverpb.Auth/Authenticate", fmt.Sprintf(`{"name":%q,"password":"p"}`, user))
		var response pb.AuthenticateResponse
		if err := errors.Join(err, proto.Unmarshal(body, &response)); err != nil {
			return err
		}
		both := p.tokens[user]
		both[server] = response.Token
		p.tokens[user] = both
	}
	return nil
}
