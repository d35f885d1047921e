package main

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"time"

	"conformance/harness"
)

// starts prints whether a server starts with these flags and, if not, its exit code and last error.
func (s *story) starts(name string, flags ...string) {
	s.startsAs("http", "http", name, flags...)
}

func (s *story) startsAs(scheme, peers, name string, flags ...string) {
	server := must(s.Prepare(scheme, peers, "start-"+plain.ReplaceAllString(name, "-"), flags...))
	must(0, server.Launch())
	ended := server.Ended(30*time.Second, func() bool { return server.Healthy() && (scheme == "http" || shakes(server.Addr)) })
	if ended == nil {
		s.say(name, "it starts; "+warnings(server))
		server.Discard()
		return
	}
	defer server.Discard()
	if server.Running() {
		s.say(name, "it neither serves nor ends: "+reason(server))
		return
	}
	code := 0
	if exit, ok := ended.(*exec.ExitError); ok {
		code = exit.ExitCode()
		if status, ok := exit.Sys().(syscall.WaitStatus); ok && status.Signaled() {
			code = 128 + int(status.Signal())
		}
	}
	s.say(name, fmt.Sprintf("it ends with %d: %s", code, reason(server)))
}

// shakes reports whether the server speaks TLS, even if it rejects the client. A server that has reported itself healthy
// may still find that it has no certificate.
func shakes(address string) bool {
	conn, err := tls.DialWithDialer(&net.Dialer{Timeout: time.Second}, "tcp", address, &tls.Config{InsecureSkipVerify: true})
	if err != nil {
		return strings.Contains(err.Error(), "remote error")
	}
	conn.Close()
	return true
}

var (
	plain   = regexp.MustCompile(`[^a-zA-Z0-9]+`)
	ignored = regexp.MustCompile(`^(failed to (detect default host|publish)|simple token is not cryptographically signed|Running http and grpc server on single port|deprecated|memory-mlock|rejected connection)`)
)

// reason returns the last error or unstructured line in the server's log.
func reason(server *harness.Server) string {
	last := ""
	for line := range strings.Lines(server.Log()) {
		var one record
		if json.Unmarshal([]byte(line), &one) != nil {
			if text := strings.TrimSpace(line); text != "" && !strings.HasPrefix(text, "goroutine") && !strings.Contains(text, "\t") {
				last = text
			}
			continue
		}
		// etcd has this message for any failed start. Ours is not fatal if a setting is the cause.
		if one.Msg == "discovery failed" || one.Msg == "failed to start" {
			one.Level, one.Msg = "fatal", "failed to start"
		}
		if one.Msg == "failed to verify flags" || one.Level == "fatal" || one.Level == "error" || one.Level == "panic" {
			last = fmt.Sprintf("%s %s: %s", one.Level, one.Msg, one.Error)
		}
	}
	return last
}

// warnings returns the security-related messages in the server's log.
func warnings(server *harness.Server) string {
	var all []string
	for _, one := range records(server, 0) {
		isAbout := regexp.MustCompile(`(?i)tls|cert|key|token|jwt|auth`).MatchString(one.Msg + one.Error)
		if one.Level != "info" && isAbout && !ignored.MatchString(one.Msg) {
			all = append(all, strings.TrimSuffix(fmt.Sprintf("%s %s: %s", one.Level, one.Msg, one.Error), ": "))
		}
	}
	return strings.Join(all, "; ")
}
