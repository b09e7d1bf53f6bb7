package shell

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"sync"
	"testing"
)

func TestAnswersHTTPRecognisesOnlyOurHTTPPort(t *testing.T) {
	for response, want := range map[string]bool{
		"HTTP/1.0 200 OK\r\n\r\nok\n":    true,
		"HTTP/1.0 200 OK\r\n\r\nokay\n":  false,
		"INFO {\"server_id\":\"a\"}\r\n": false,
		"":                               false,
	} {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		var server sync.WaitGroup
		server.Go(func() {
			if conn, err := listener.Accept(); err == nil {
				_, _ = http.ReadRequest(bufio.NewReader(conn))
				_, _ = io.WriteString(conn, response)
				_ = conn.Close()
			}
		})
		if got := answersHTTP(t.Context(), listener.Addr().String()); got != want {
			t.Errorf("%q: got %t", response, got)
		}
		_ = listener.Close()
		server.Wait()
	}
}
