package shell

import (
	"io"
	"net"
	"testing"
)

func TestAnswersHTTPSendsARequestOnlyToAnHTTPPort(t *testing.T) {
	for _, c := range []struct {
		name, response      string
		isOurs, getsRequest bool
	}{
		{"our HTTP port", "HTTP/1.0 200 OK\r\n\r\nok\n", true, true},
		{"another HTTP server", "HTTP/1.0 200 OK\r\n\r\nokay\n", false, true},
		{"a client port", "INFO {}\r\n", false, false},
		{"no response", "", false, false},
	} {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		received := make(chan string)
		go func() { received <- respondToAll(listener, c.response) }()
		isOurs := answersHTTP(t.Context(), listener.Addr().String())
		_ = listener.Close()
		if got := <-received; isOurs != c.isOurs || (got != "\r\n") != c.getsRequest {
			t.Errorf("%s has got %q, and counts as ours: %t", c.name, got, isOurs)
		}
	}
}

// respondToAll sends the response to each connection until the listener is closed, and returns all that it has received.
func respondToAll(listener net.Listener, response string) string {
	var all []byte
	for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
		_, _ = io.WriteString(conn, response)
		_ = conn.(*net.TCPConn).CloseWrite()
		text, _ := io.ReadAll(conn)
		all = append(all, text...)
		_ = conn.Close()
	}
	return string(all)
}
