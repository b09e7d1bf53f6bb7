package shell

import (
	"io"
	"net"
	"testing"
)

func TestClientPortGetsNoHTTPRequest(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	received := make(chan string)
	go func() {
		var all []byte
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			_, _ = io.WriteString(conn, "INFO {}\r\n")
			text, _ := io.ReadAll(conn)
			all = append(all, text...)
			_ = conn.Close()
		}
		received <- string(all)
	}()
	isHTTP := answersHTTP(t.Context(), listener.Addr().String())
	_ = listener.Close()
	if got := <-received; isHTTP || got != "\r\n" {
		t.Errorf("the port has got %q, and counts as HTTP: %t", got, isHTTP)
	}
}
