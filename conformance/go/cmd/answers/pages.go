package main

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"google.golang.org/grpc/metadata"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"conformance/harness"
)

// pages tests the HTTP endpoints of a TLS port, and how the port treats clients that do not speak TLS.
func pages(s *story) {
	server := must(s.StartScheme("https", "pages", s.served("", false)...))
	silent := make(chan string, 2)
	go func() { silent <- patience(server.Addr, nil) }()
	go func() { silent <- patience(server.Addr, []byte{0x16, 3, 1}) }()
	for _, version := range []string{"http/1.1", "h2"} {
		config := s.config("")
		config.NextProtos = []string{version}
		agent := &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{TLSClientConfig: config, ForceAttemptHTTP2: version == "h2"}}
		for _, one := range []struct{ method, path, body string }{
			{"GET", "/version", ""},
			{"GET", "/health", ""},
			{"GET", "/readyz", ""},
			{"HEAD", "/version", ""},
			{"POST", "/version", ""},
			{"GET", "/", ""},
			{"GET", "/metrics", ""},
			{"POST", "/v3/kv/put", `{"key":"YQ==","value":"Yg=="}`},
			{"POST", "/v3/kv/range", `{"key":"YQ=="}`},
			{"POST", "/v3/kv/range", `{`},
			{"GET", "/v3/kv/range", ""},
			{"POST", "/v3/auth/authenticate", `{"name":"root","password":"x"}`},
			{"OPTIONS", "/v3/kv/range", ""},
		} {
			s.say(version+" "+one.method+" "+one.path, page(agent, "https://"+server.Addr+one.path, one.method, one.body, ""))
		}
	}
	ask(s.connect(server, "gRPC", s.config("")), "get", pb.NewKVClient(s.connect(server, "", s.config("")).conn).Range, keyRange("a", ""))
	from := len(server.Log())
	s.say("plain HTTP at the TLS port", raw(server.Addr, "GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n"))
	s.say("plain HTTP at the TLS port: log", logged(server, from, refusedClient))
	from = len(server.Log())
	s.say("plain HTTP/2 at the TLS port", raw(server.Addr, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00"))
	s.say("plain HTTP/2 at the TLS port: log", logged(server, from, refusedClient))
	insecure := must(s.Start("insecure"))
	answer, _ := meet(insecure.Addr, s.config(""))
	s.say("TLS at the plain port", answer)
	s.say("half a handshake", <-silent)
	s.say("half a handshake", <-silent)
	both := must(s.Prepare("https", "http", "both", append(s.served("", false), "--listen-client-http-urls", fmt.Sprintf("https://127.0.0.1:%d", harness.FreePort()))...))
	must(0, both.Run())
	agent := &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{TLSClientConfig: s.config("")}}
	s.say("pages on a port of their own, asked of the other", page(agent, "https://"+both.Addr+"/version", "GET", "", ""))
	ask(s.connect(both, "gRPC beside a port for pages", s.config("")), "get", pb.NewKVClient(s.connect(both, "", s.config("")).conn).Range, keyRange("a", ""))
}

// page returns the status, content type and body of an HTTP response.
func page(agent *http.Client, url, method, body, token string) string {
	request := must(http.NewRequest(method, url, bytes.NewReader([]byte(body))))
	if token != "" {
		request.Header.Set("Authorization", token)
	}
	answer, err := agent.Do(request)
	if err != nil {
		return end(err)
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err != nil {
		return end(err)
	}
	shown := string(text)
	if strings.HasSuffix(url, "/metrics") {
		shown = fmt.Sprint("text: ", strings.Contains(shown, "etcd_server_has_leader 1"))
	}
	shown = ids.ReplaceAllString(strings.ReplaceAll(shown, " ", ""), `"$1":"#"`)
	return fmt.Sprintf("%s %s %s", answer.Status, answer.Header.Get("Content-Type"), shown)
}

// raw sends bytes and shows what comes back until the connection ends.
func raw(address, text string) string {
	conn := must(net.Dial("tcp", address))
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(20 * time.Second))
	must(conn.Write([]byte(text)))
	answer, err := io.ReadAll(conn)
	if err != nil && len(answer) == 0 {
		return end(err)
	}
	return fmt.Sprintf("%q", answer)
}

// patience reports how long the server waits for a client that stalls after its first bytes.
func patience(address string, beginning []byte) string {
	begun := time.Now()
	conn := must(net.Dial("tcp", address))
	defer conn.Close()
	_, _ = conn.Write(beginning)
	_ = conn.SetReadDeadline(time.Now().Add(20 * time.Second))
	_, err := io.ReadAll(conn)
	after := time.Since(begun).Round(5 * time.Second)
	if err != nil {
		return fmt.Sprintf("%s after %v", end(err), after)
	}
	return fmt.Sprintf("it ends after %v", after)
}

// commonNames tests authentication by the common name of a client certificate.
func commonNames(s *story) {
	server := must(s.StartScheme("https", "names", append(s.served("", true), "--bcrypt-cost", "4")...))
	c := s.connect(server, "", s.config("root"))
	quietly(c, c.kv.Put, &pb.PutRequest{Key: []byte("a"), Value: []byte("v")})
	c.addRole("r", permission(read, "a", ""))
	c.addUser("alice", "p")
	c.grant("alice", "r")
	token := c.enable().token
	for _, name := range []string{"root", "alice", "unnamed", "host", "server"} {
		c := s.connect(server, "certificate "+name, s.config(name))
		ask(c, "get", c.kv.Range, keyRange("a", ""))
		ask(c, "put", c.kv.Put, &pb.PutRequest{Key: []byte("b")})
		ask(c, "users", c.auth.UserList, &pb.AuthUserListRequest{})
		ask(c, "user alice", c.auth.UserGet, &pb.AuthUserGetRequest{Name: "alice"})
		ask(c, "members", c.cluster.MemberList, &pb.MemberListRequest{})
		ask(c, "alarms", c.maint.Alarm, &pb.AlarmRequest{})
		ask(c, "status", c.maint.Status, &pb.StatusRequest{})
		ask(c, "grant a lease", c.lease.LeaseGrant, &pb.LeaseGrantRequest{ID: 5, TTL: 100})
		ask(c, "leases", c.lease.LeaseLeases, &pb.LeaseLeasesRequest{})
		watches(c)
		ask(c.as("certificate "+name+" and root's token", token), "put", c.kv.Put, &pb.PutRequest{Key: []byte("b")})
		ask(c.as("certificate "+name+" and a wrong token", "wrong"), "get", c.kv.Range, keyRange("a", ""))
		ctx := metadata.AppendToOutgoingContext(harness.Timeout(10*time.Second), "grpcgateway-accept", "x")
		message, err := c.kv.Range(ctx, keyRange("a", ""))
		answer(c, "get as if by the gateway", message, err)
		agent := &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{TLSClientConfig: s.config(name)}}
		url := "https://" + server.Addr
		s.say("certificate "+name+": gateway", page(agent, url+"/v3/kv/range", "POST", `{"key":"YQ=="}`, ""))
		s.say("certificate "+name+": gateway with a token", page(agent, url+"/v3/kv/range", "POST", `{"key":"YQ=="}`, token))
		s.say("certificate "+name+": health", page(agent, url+"/health", "GET", "", ""))
	}
}
