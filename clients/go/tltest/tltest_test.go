//go:build linux || darwin

package tltest

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

// realServer selects the server that make has built. Without make, Start builds the server.
func realServer() Option {
	if dir := os.Getenv("TRUNKLINE_TEST_BIN"); dir != "" {
		return WithProgram(filepath.Join(dir, programName))
	}
	return WithProgram("")
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func write(t *testing.T, path, text string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(path), 0o700))
	// A process that is forked while the file is open for writing would make it fail with ETXTBSY.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	must(t, os.WriteFile(path, []byte(text), 0o700))
}

// script selects a shell script as the server.
func script(t *testing.T, text string) Option {
	t.Helper()
	path := filepath.Join(t.TempDir(), programName)
	write(t, path, "#!/bin/sh\n"+text)
	return WithProgram(path)
}

const (
	serve     = "echo {}; exec sleep 600"
	portTaken = "echo 'address 127.0.0.1:1 for clients is in use: stop what uses it' >&2; exit 1"
)

// recorder is a test whose failures and output are only recorded.
type recorder struct {
	testing.TB
	output   strings.Builder
	failed   bool
	cleanups []func()
}

func (r *recorder) Cleanup(f func())                { r.cleanups = append(r.cleanups, f) }
func (r *recorder) Failed() bool                    { return r.failed }
func (r *recorder) Logf(format string, args ...any) { fmt.Fprintf(&r.output, format+"\n", args...) }

func (r *recorder) Errorf(format string, args ...any) {
	r.failed = true
	r.Logf(format, args...)
}

func (r *recorder) Fatalf(format string, args ...any) {
	r.Errorf(format, args...)
	runtime.Goexit()
}

func record(t *testing.T, test func(testing.TB)) *recorder {
	r := &recorder{TB: t}
	var running sync.WaitGroup
	running.Go(func() { test(r) })
	running.Wait()
	for _, cleanup := range slices.Backward(r.cleanups) {
		cleanup()
	}
	return r
}

func TestPackageImportsOnlyTheStandardLibrary(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f", "{{if not .Standard}}{{.ImportPath}}{{end}}").Output()
	if got := strings.TrimSpace(string(out)); err != nil || got != modulePath+"/clients/go/tltest" {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestServerKeepsAddressesAndRecordsAcrossRestarts(t *testing.T) {
	t.Setenv("TRUNKLINE_LIMITS_PAYLOAD", "invalid")
	t.Setenv("TRUNKLINE_CONFIG", "missing.yaml")
	server := Start(t, realServer(), WithConfig("limits: {payload: 2KiB}"))
	for offset, stop := range []func(){server.Stop, server.Kill, server.Broker(1).Stop} {
		client, err := trunkline.Dial(t.Context(), server.Address)
		must(t, err)
		ack, err := client.PublishSync(t.Context(), "orders", &trunkline.Message{Value: []byte("tea")})
		if err != nil || int(ack.Offset) != offset || client.Info().MaxPayload != 2048 {
			t.Fatalf("got %+v, %v and %+v, want offset %d", ack, err, client.Info(), offset)
		}
		client.Close()
		response, err := http.Get(server.HTTP + "/readyz")
		must(t, err)
		must(t, response.Body.Close())
		if response.StatusCode != http.StatusOK {
			t.Errorf("/readyz returns %s", response.Status)
		}
		stop()
		if conn, err := net.Dial("tcp", server.Kafka[0]); err == nil {
			t.Errorf("the stopped server accepts connections; close: %v", conn.Close())
		}
		server.Start()
	}
}

func TestFailedTestShowsTheReason(t *testing.T) {
	for _, test := range []struct {
		name    string
		options []Option
		then    func(*Server)
		want    []string
	}{
		{"missing program", []Option{WithProgram("/missing")}, nil, []string{"named by WithProgram", "/missing"}},
		{"unknown flag", []Option{realServer(), WithFlags("--colour")}, nil, []string{"exited before it was ready", "--colour"}},
		{"one broker exits", []Option{WithCluster(), script(t, `case "$*" in *"--broker-id 3") exit 7; esac; exec sleep 600`)}, nil,
			[]string{"broker 3 has exited before it was ready (exit status 7)"}},
		{"ports stay taken", []Option{script(t, portTaken)}, nil, []string{errPortTaken.Error(), "127.0.0.1:1"}},
		{"failed assertion", []Option{script(t, "echo a warning >&2;"+serve)}, func(s *Server) { s.t.Errorf("wrong") },
			[]string{"log of the server:\na warning", "named by WithProgram"}},
		{"unknown broker", []Option{script(t, serve)}, func(s *Server) { s.Broker(2) }, []string{"there is no broker 2"}},
		{"unclean stop", []Option{script(t, serve)}, (*Server).Stop, []string{"has not stopped cleanly"}},
		{"crash", []Option{script(t, serve)}, func(s *Server) {
			_ = s.brokers[0].process.cmd.Process.Kill()
			<-s.brokers[0].process.exited
		}, []string{"exited unexpectedly"}},
		{"port taken before a restart", []Option{realServer()}, func(s *Server) {
			s.Stop()
			if listener, err := net.Listen("tcp", s.Address); err == nil {
				defer listener.Close()
			}
			s.check(s.start(s.brokers)) // Start would retry
		}, []string{errPortTaken.Error()}},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			r := record(t, func(t testing.TB) { test.then(Start(t, test.options...)) })
			for _, want := range test.want {
				if !r.failed || !strings.Contains(r.output.String(), want) {
					t.Errorf("want a failure with %q, got:\n%s", want, &r.output)
				}
			}
		})
	}
}

func TestStartRetriesIfPortIsTakenAndLeavesNothing(t *testing.T) {
	// Each odd run of this script finds a port taken.
	program := script(t, `rm "$0.failed" 2>/dev/null || { touch "$0.failed"; `+portTaken+"; };"+serve)
	var dir string
	var last *process
	r := record(t, func(t testing.TB) {
		server := Start(t, program)
		server.Kill()
		server.Start()
		dir = server.sandbox.dir
		last = server.brokers[0].process
	})
	if r.failed || r.output.Len() > 0 {
		t.Fatal(&r.output)
	}
	if _, err := os.Stat(dir); err == nil || !isClosed(last.exited) {
		t.Errorf("%s or the process remains", dir)
	}
}

func TestOptionsWithoutEffectAreRefused(t *testing.T) {
	for want, o := range map[string]options{
		"more than once": {configs: []string{"a: 1", "b: 2"}},
		"has --data":     {flags: []string{"--data", "x"}},
		"has --http":     {flags: []string{"--nats", "--http=-"}},
	} {
		if err := o.check(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want %q", o, err, want)
		}
	}
}

func TestURLFollowsTLS(t *testing.T) {
	server := Start(t, script(t, `echo '{"tls":true}'; exec sleep 600`))
	if !strings.HasPrefix(server.HTTP, "https://127.0.0.1:") {
		t.Errorf("the URL is %s", server.HTTP)
	}
}
