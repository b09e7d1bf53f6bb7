package natsdiff

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	natsd "github.com/nats-io/nats-server/v2/server"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

const library = `CONNECT {"verbose":false,"pedantic":false,"headers":true,"lang":"go","version":"1.0.0","protocol":1}` + "\r\n"

// lastWords sends text on a connection of its own, and returns what comes until the end, but INFO.
func lastWords(t *testing.T, addr, text string) []string {
	t.Helper()
	nc, err := net.DialTimeout("tcp", addr, harness.Patience)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = nc.Close() }()
	_ = nc.SetDeadline(time.Now().Add(harness.Patience))
	if _, err := io.WriteString(nc, library+"PING\r\n"+text); err != nil {
		t.Fatal(err)
	}
	var frames []string
	r := bufio.NewReader(nc)
	for {
		line, err := r.ReadString('\n')
		if err != nil {
			return frames
		}
		if !strings.HasPrefix(line, "INFO ") {
			frames = append(frames, strings.TrimRight(line, "\r\n"))
		}
	}
}

// Both servers must close the connection with the same error, because client libraries decide by its text whether to
// reconnect.
func TestConnectionsEndAlike(t *testing.T) {
	theirs, ours := startNATS(t), harness.Start(t).Client
	for name, text := range map[string]string{
		"a payload above max_payload":     fmt.Sprintf("PUB foo %d\r\n", 1<<20+1),
		"headers and payload above it":    fmt.Sprintf("HPUB foo 12 %d\r\n", 1<<20+1),
		"a control line without end":      "SUB " + strings.Repeat("x", 8000),
		"a control line that is too long": "SUB " + strings.Repeat("x", 5000) + " 1\r\n",
	} {
		t.Run(name, func(t *testing.T) {
			want, got := lastWords(t, theirs, text), lastWords(t, ours, text)
			if !slices.Equal(want, got) {
				t.Errorf("nats-server: %q\ntrunkline:   %q", want, got)
			}
		})
	}
}

// Both servers send two PINGs and then the same error. The timing is not compared.
func TestSilentClientsTimeOutAlike(t *testing.T) {
	theirs := startNATSWith(t, &natsd.Options{PingInterval: 50 * time.Millisecond, MaxPingsOut: 2})
	ours := harness.StartIn(t, []string{"TRUNKLINE_LIMITS_PING_INTERVAL=50ms"}).Client
	for name, addr := range map[string]string{"nats-server": theirs, "trunkline": ours} {
		// The client's own PING gets no answer if it arrives after the server has given up.
		got := slices.DeleteFunc(lastWords(t, addr, ""), func(frame string) bool { return frame == "PONG" })
		if !slices.Equal(got, []string{"PING", "PING", "-ERR 'Stale Connection'"}) {
			t.Errorf("%s sends %q", name, got)
		}
	}
}

// A server in lame duck mode notifies its clients, and continues to serve them.
func TestLameDucksServeAlike(t *testing.T) {
	compareLameDucks(t, time.Hour, "PUB foo 2\r\nhi\r\nPING\r\n")
}

// After the grace period, a server in lame duck mode closes the connection. It sends no error that would keep a client
// library from reconnecting to another server.
func TestLameDucksLeaveAlike(t *testing.T) { compareLameDucks(t, 100*time.Millisecond, "") }

func compareLameDucks(t *testing.T, grace time.Duration, requests string) {
	const spread = 200 * time.Millisecond
	theirs := startServer(t, &natsd.Options{LameDuckGracePeriod: grace, LameDuckDuration: grace + spread})
	ours := harness.StartIn(t, []string{"TRUNKLINE_TOPICS_AUTO_CREATE=false",
		"TRUNKLINE_LIMITS_LAME_DUCK_GRACE=" + grace.String(), "TRUNKLINE_LIMITS_LAME_DUCK_SPREAD=" + spread.String()})
	var retiring sync.WaitGroup
	defer retiring.Wait()
	defer theirs.Shutdown()
	want := leave(t, theirs.Addr().String(), requests, func() { retiring.Go(theirs.LameDuckShutdown) })
	got := leave(t, ours.Client, requests, func() {
		if err := syscall.Kill(ours.PID(), syscall.SIGUSR2); err != nil {
			t.Fatal(err)
		}
	})
	if !slices.Equal(want, got) {
		t.Errorf("nats-server: %q\ntrunkline:   %q", want, got)
	}
}

// leave returns what a client receives from a server that retires, with only the relevant fields of INFO. The client
// sends the requests after the notification, and reads until the next PONG or the end of the connection.
func leave(t *testing.T, addr, requests string, retire func()) (told []string) {
	t.Helper()
	nc, err := net.DialTimeout("tcp", addr, harness.Patience)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = nc.Close() }()
	_ = nc.SetDeadline(time.Now().Add(harness.Patience))
	if _, err := io.WriteString(nc, library+"SUB foo 1\r\nPING\r\n"); err != nil {
		t.Fatal(err)
	}
	r := bufio.NewReader(nc)
	for gone := false; ; {
		line, err := r.ReadString('\n')
		if err != nil {
			return told
		}
		line = strings.TrimRight(line, "\r\n")
		if text, ok := strings.CutPrefix(line, "INFO "); ok {
			var info struct {
				LameDuck bool     `json:"ldm"`
				URLs     []string `json:"connect_urls"`
			}
			if err := json.Unmarshal([]byte(text), &info); err != nil {
				t.Fatalf("%s: %v", line, err)
			}
			if line = fmt.Sprintf("INFO ldm=%t connect_urls=%q", info.LameDuck, info.URLs); info.LameDuck && !gone {
				gone = true
				if _, err := io.WriteString(nc, requests); err != nil {
					t.Fatal(err)
				}
			}
		}
		told = append(told, line)
		if line == "PONG" {
			if gone {
				return told
			}
			retire()
		}
	}
}

// nats.go enables features based on these fields. Their values must equal those of nats-server, except that fields
// which identify the server or the connection need only the same type.
func TestInfoHasFieldsThatLibrariesRead(t *testing.T) {
	read := func(addr string) map[string]any {
		c := dial(t, addr, strings.TrimSpace(library))
		defer func() { _ = c.nc.Close() }()
		var info map[string]any
		if err := json.Unmarshal([]byte(strings.TrimPrefix(c.greeting, "INFO ")), &info); err != nil {
			t.Fatalf("greeting %q: %v", c.greeting, err)
		}
		return info
	}
	theirs, ours := read(startNATS(t)), read(harness.Start(t).Client)
	for _, same := range []string{"proto", "headers", "max_payload", "client_ip", "host", "auth_required", "tls_required", "tls_available", "nonce", "ldm"} {
		if fmt.Sprint(theirs[same]) != fmt.Sprint(ours[same]) {
			t.Errorf("%s is %v at nats-server and %v here", same, theirs[same], ours[same])
		}
	}
	for _, there := range []string{"server_id", "server_name", "version", "go", "port", "client_id"} {
		if theirs[there] == nil || fmt.Sprintf("%T", theirs[there]) != fmt.Sprintf("%T", ours[there]) {
			t.Errorf("%s is %v at nats-server and %v here", there, theirs[there], ours[there])
		}
	}
}
