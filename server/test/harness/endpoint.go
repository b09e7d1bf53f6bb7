package harness

import (
	"bufio"
	"net"
	"strings"
	"testing"
)

// Endpoint is the port for clients of a Server, or of a broker of package testcluster.
type Endpoint interface {
	// Connect opens a connection.
	Connect() (net.Conn, error)
	// Line opens a connection and reads the greeting. A failure ends the test.
	Line() *Line
}

// Connect opens a connection to the port for clients.
func (s *Server) Connect() (net.Conn, error) {
	return (&net.Dialer{Timeout: Patience, Control: s.SocketOptions}).Dial("tcp", s.Client)
}

// Line is Dial under the name that an Endpoint needs.
func (s *Server) Line() *Line { return s.Dial() }

// Dial connects and reads the greeting. The connection ends with the test.
func Dial(t testing.TB, e Endpoint) *Line {
	t.Helper()
	l := dialRaw(t, e)
	if got := l.Read(); !strings.HasPrefix(got, "INFO {") {
		t.Fatalf("greeting is %q", got)
	}
	return l
}

func dialRaw(t testing.TB, e Endpoint) *Line {
	t.Helper()
	nc, err := e.Connect()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = nc.Close() })
	return &Line{t: t, nc: nc, r: bufio.NewReaderSize(nc, 64<<10)}
}
