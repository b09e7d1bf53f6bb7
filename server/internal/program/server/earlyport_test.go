//go:build linux

package server

import (
	"io"
	"net"
	"testing"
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
