package main

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"conformance/harness"
)

const (
	// refusedClient and refusedPeer are what operators search a log for.
	refusedClient = "rejected connection on client endpoint"
	refusedPeer   = "rejected connection on peer endpoint"
	// quiet is how long a server may take to refuse a certificate.
	quiet = 700 * time.Millisecond
)

// served returns a server's TLS flags. If asking is set, they require client certificates.
func (s *story) served(prefix string, asking bool) []string {
	flags := []string{"--" + prefix + "cert-file", s.file("server.crt"), "--" + prefix + "key-file", s.file("server.key")}
	if asking {
		flags = append(flags, "--"+prefix+"trusted-ca-file", s.file("ca.crt"), "--"+prefix+"client-cert-auth")
	}
	return flags
}

// config trusts the test CA and presents the named certificate, if any.
func (s *story) config(name string) *tls.Config {
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(must(os.ReadFile(s.file("ca.crt"))))
	config := &tls.Config{RootCAs: pool, ServerName: "localhost"}
	if name != "" {
		shown := must(tls.LoadX509KeyPair(s.file(name+".crt"), s.file(name+".key")))
		// Present the certificate regardless of which CAs the server accepts.
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &shown, nil }
	}
	return config
}

// meet performs a TLS handshake and requests the version. It describes both results, including any TLS alert.
func meet(address string, config *tls.Config) (string, *x509.Certificate) {
	dialer := &net.Dialer{Timeout: 5 * time.Second}
	conn, err := tls.DialWithDialer(dialer, "tcp", address, config)
	if err != nil {
		return "refused: " + end(err), nil
	}
	defer conn.Close()
	state := conn.ConnectionState()
	certificate := state.PeerCertificates[0]
	// With TLS 1.3 the rejection may arrive after the client has finished its handshake.
	_ = conn.SetReadDeadline(time.Now().Add(quiet))
	reader := bufio.NewReader(conn)
	if _, err := reader.Peek(1); err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		return "refused: " + end(err), certificate
	}
	_ = conn.SetDeadline(time.Now().Add(10 * time.Second))
	fmt.Fprintf(conn, "GET /version HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
	answer, err := http.ReadResponse(reader, nil)
	if err != nil {
		return "no answer: " + end(err), certificate
	}
	answer.Body.Close()
	return fmt.Sprintf("%s, %q, %s", tls.VersionName(state.Version), state.NegotiatedProtocol, answer.Status), certificate
}

// closed matches each way in which Go reports that the server has closed the connection. Which one a client gets
// depends on whether it was writing, reading, or had not sent its request yet.
var closed = regexp.MustCompile(`reset by peer|broken pipe|server closed idle connection|EOF$`)

// end describes an error without what varies between runs: the addresses, and the moment at which a connection closed.
func end(err error) string {
	text := err.Error()
	if closed.MatchString(text) {
		return "the connection ends"
	}
	if at := strings.Index(text, "remote error"); at >= 0 {
		return text[at:]
	}
	return text
}

var shown = []string{
	"", "root", "unnamed", "server", "server-only", "expired", "future", "revoked", "stranger", "self",
}

// refusal prints the result of meet and, after a rejection, what the server logged.
func (s *story) refusal(server *harness.Server, address, name, message string, config *tls.Config) {
	from := len(server.Log())
	answer, _ := meet(address, config)
	s.say(name, answer)
	if !strings.Contains(answer, "200") {
		s.say(name+": log", logged(server, from, message))
	}
}

// clientCertificates presents each kind of client certificate with each TLS version.
func clientCertificates(s *story) {
	server := must(s.StartScheme("https", "clients", append(s.served("", true), "--client-crl-file", s.file("revoked.crl"))...))
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		for _, name := range shown {
			config := s.config(name)
			config.MinVersion, config.MaxVersion = version, version
			what := name
			if name == "" {
				what = "none"
			}
			s.refusal(server, server.Addr, tls.VersionName(version)+", certificate "+what, refusedClient, config)
		}
	}
	bundle := filepath.Join(s.Work, "bundle.pem")
	text := append(must(os.ReadFile(s.file("stranger-ca.crt"))), must(os.ReadFile(s.file("ca.crt")))...)
	must(0, os.WriteFile(bundle, text, 0o600))
	two := must(s.StartScheme("https", "two", append(s.served("", false), "--trusted-ca-file", bundle)...))
	for _, name := range []string{"", "root", "stranger", "self", "revoked"} {
		s.refusal(two, two.Addr, "two authorities, certificate "+name, refusedClient, s.config(name))
	}
}

// allowedHosts tests servers that accept only certain names in client certificates.
func allowedHosts(s *story) {
	for _, allowed := range []string{"client.example", "other.example,client.example", "other.example", "127.0.0.1"} {
		flags := append(s.served("", true), "--client-cert-allowed-hostname", allowed)
		server := must(s.StartScheme("https", "hosts-"+plain.ReplaceAllString(allowed, "-"), flags...))
		for _, name := range []string{"host", "root", "server", "stranger"} {
			s.refusal(server, server.Addr, "allowed "+allowed+", certificate "+name, refusedClient, s.config(name))
		}
		server.Discard()
	}
}

// versions combines server and client limits on TLS versions, cipher suites and groups.
func versions(s *story) {
	const (
		aes128 = tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256
		aes256 = tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384
		chacha = tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256
	)
	for _, limits := range [][]string{
		nil,
		{"--tls-min-version", "TLS1.3"},
		{"--tls-max-version", "TLS1.2"},
		{"--cipher-suites", "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256"},
	} {
		title := "default"
		if limits != nil {
			title = strings.Join(limits, " ")
		}
		server := must(s.StartScheme("https", "versions-"+plain.ReplaceAllString(title, "-"), append(s.served("", false), limits...)...))
		for _, offer := range []struct {
			name     string
			min, max uint16
			suites   []uint16
			next     []string
		}{
			{name: "old versions", min: tls.VersionTLS10, max: tls.VersionTLS11},
			{name: "1.2", max: tls.VersionTLS12},
			{name: "1.2 with AES-128", max: tls.VersionTLS12, suites: []uint16{aes128}},
			{name: "1.2 with AES-256", max: tls.VersionTLS12, suites: []uint16{aes256}},
			{name: "1.2 with ChaCha20", max: tls.VersionTLS12, suites: []uint16{chacha}},
			{name: "1.3", min: tls.VersionTLS13},
			{name: "both"},
			{name: "protocol http/1.1", next: []string{"http/1.1"}},
			{name: "protocols http/1.1 and h2", next: []string{"http/1.1", "h2"}},
			{name: "an unknown protocol", next: []string{"other"}},
		} {
			if limits != nil && offer.next != nil {
				continue
			}
			config := s.config("")
			config.MinVersion, config.MaxVersion, config.CipherSuites, config.NextProtos = offer.min, offer.max, offer.suites, offer.next
			if len(offer.next) > 1 {
				s.say(title+", client offers "+offer.name, chosen(server.Addr, config))
				continue
			}
			s.refusal(server, server.Addr, title+", client offers "+offer.name, refusedClient, config)
		}
		for _, groups := range [][]tls.CurveID{
			nil, {tls.X25519}, {tls.CurveP384}, {tls.CurveP521}, {tls.SecP256r1MLKEM768, tls.CurveP256}, {tls.SecP384r1MLKEM1024, tls.CurveP384},
		} {
			config := s.config("")
			config.CurvePreferences = groups
			s.say(fmt.Sprint(title, ", client has the groups ", groups), keyExchange(server.Addr, config))
		}
		server.Discard()
	}
}

// keyExchange returns the group that the server selects, and whether it asked for a second hello.
func keyExchange(address string, config *tls.Config) string {
	conn, err := tls.Dial("tcp", address, config)
	if err != nil {
		return end(err)
	}
	defer conn.Close()
	state := conn.ConnectionState()
	return fmt.Sprintf("%v, second hello: %t", state.CurveID, state.HelloRetryRequest)
}

// chosen returns the protocol that the server selects by ALPN.
func chosen(address string, config *tls.Config) string {
	conn, err := tls.Dial("tcp", address, config)
	if err != nil {
		return end(err)
	}
	defer conn.Close()
	return conn.ConnectionState().NegotiatedProtocol
}

// memberCertificates tests certificates on the peer port.
func memberCertificates(s *story) {
	for _, variant := range []struct {
		name  string
		flags []string
	}{
		{"plain", nil},
		{"names", []string{"--peer-cert-allowed-cn", "server2,server"}},
		{"another name", []string{"--peer-cert-allowed-cn", "other"}},
		{"hosts", []string{"--peer-cert-allowed-hostname", "localhost"}},
		{"another host", []string{"--peer-cert-allowed-hostname", "other.example"}},
		{"any address", []string{"--peer-skip-client-san-verification"}},
		{"revoked", []string{"--peer-crl-file", s.file("revoked.crl")}},
	} {
		server := must(s.Prepare("http", "https", "members-"+plain.ReplaceAllString(variant.name, "-"), append(s.served("peer-", true), variant.flags...)...))
		must(0, server.Run())
		address := strings.TrimPrefix(server.Peer, "https://")
		names := []string{"server2", "local", "misnamed"}
		if variant.flags == nil {
			names = append(names, shown...)
		}
		for _, name := range names {
			s.refusal(server, address, variant.name+", certificate "+name, refusedPeer, s.config(name))
		}
		server.Discard()
	}
}
