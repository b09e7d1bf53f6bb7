package transcript

import (
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// If the request arrives before the server has sent its greeting, the server sends only an HTTP response, so that
// browsers and curl can show the error.
func TestHTTPRequestIsAnsweredAndNotExecuted(t *testing.T) {
	s := harness.Start(t)
	client := http.Client{Timeout: harness.Patience, Transport: &http.Transport{DisableKeepAlives: true}}
	for _, method := range []string{"GET", "HEAD", "POST", "PUT", "DELETE", "OPTIONS", "PROPFIND", "SEND", "PUB", "SUB", "TOPIC", "CONNECT", "INFO"} {
		t.Run(method, func(t *testing.T) {
			var got *http.Response
			harness.Eventually(t, "a request arrives before the server's greeting", func() bool {
				ask, err := http.NewRequestWithContext(t.Context(), method, "http://"+s.Client+"/a", strings.NewReader("\r\nSEND written by a web page\r\n"))
				if err != nil {
					t.Fatal(err)
				}
				got, err = client.Do(ask)
				return err == nil
			})
			text, err := io.ReadAll(got.Body)
			if err != nil || got.Body.Close() != nil {
				t.Fatal(err)
			}
			if want := "-ERR NOT_SUPPORTED 'this is an HTTP request"; got.StatusCode != 400 || method != "HEAD" && !strings.HasPrefix(string(text), want) {
				t.Errorf("got %d %q", got.StatusCode, text)
			}
		})
	}
	p := player{step: 1, end: "\n", dial: func() (net.Conn, error) { return net.DialTimeout("tcp", s.Client, harness.Patience) }}
	if err := p.play("> GET written\n< -ERR UNKNOWN_TOPIC '…'"); err != nil {
		t.Error(err)
	}
}
