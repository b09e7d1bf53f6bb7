//go:build linux || darwin

package server

import (
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
	"github.com/trunkline-mq/trunkline/server/internal/quorum"
)

func TestEarlyPortPassesVotersAndKeepsClientsUnread(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	passed := make(chan net.Conn, 1)
	for _, text := range []string{"PING\r\n", "HELLO 1\r\nrest"} {
		nc, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.WriteString(nc, text)
		_ = nc.Close()
	}
	port := newEarlyPort(l, "HELLO", func(nc net.Conn) { passed <- nc })
	defer port.close()
	voter := <-passed
	client, err := port.Accept()
	if err != nil {
		t.Fatal(err)
	}
	for nc, want := range map[net.Conn]string{voter: "rest", client: "PING\r\n"} {
		if got, err := io.ReadAll(nc); string(got) != want {
			t.Errorf("got %q, %v, want %q", got, err, want)
		}
		_ = nc.Close()
	}
}

// wantClosed fails unless the other end of a pipe is closed.
func wantClosed(t *testing.T, nc net.Conn) {
	t.Helper()
	if err := nc.SetDeadline(time.Time{}); !errors.Is(err, io.ErrClosedPipe) {
		t.Errorf("the connection is still open: %v", err)
	}
}

func TestEarlyPortDisconnectsTheOldestOfTooManyClients(t *testing.T) {
	var port earlyPort
	oldest, held := net.Pipe()
	port.hold(held)
	for range heldMax {
		_, held = net.Pipe()
		port.hold(held)
	}
	wantClosed(t, oldest)
	if len(port.held) != heldMax {
		t.Errorf("%d clients are held", len(port.held))
	}
}

func TestConnectionBeyondTheLimitDoesNotReachTheQuorumPlugin(t *testing.T) {
	t.Chdir(t.TempDir()) // the path of a socket must be short
	plugin, err := net.Listen("unix", quorum.SocketName)
	if err != nil {
		t.Fatal(err)
	}
	defer plugin.Close()
	var q quorumPlugin
	q.instance.Store(&launch.Instance{})
	q.connections.Store(voterConnectionsMax)
	dialer, accepted := net.Pipe()
	q.pass(accepted)
	if _, err := dialer.Write([]byte("x")); err == nil {
		t.Error("the connection was passed on")
	}
	_ = dialer.Close()
	q.tasks.Wait()
	if got := q.connections.Load(); got != voterConnectionsMax {
		t.Errorf("%d connections are counted", got)
	}
}
