package web

import (
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/backoff"
)

// pipeWriter applies read deadlines to a connection, as the http.ResponseWriter of a server does.
type pipeWriter struct {
	http.ResponseWriter
	nc net.Conn
}

func (w pipeWriter) SetReadDeadline(at time.Time) error { return w.nc.SetReadDeadline(at) }

func TestBodyHasOneDeadlineForAllReads(t *testing.T) {
	for _, c := range []struct {
		name  string
		bytes int           // that the client sends
		gap   time.Duration // before each of them
		want  error
		took  time.Duration
	}{
		{"slow", 4, 7 * time.Second, nil, 28 * time.Second},
		{"too slow", 5, 7 * time.Second, os.ErrDeadlineExceeded, bodyTime},
		{"silent", 1, time.Hour, os.ErrDeadlineExceeded, bodyTime},
	} {
		synctest.Test(t, func(t *testing.T) {
			server, client := net.Pipe()
			var sending sync.WaitGroup
			defer sending.Wait()
			defer func() { _ = server.Close() }()
			sending.Go(func() {
				for range c.bytes {
					_ = backoff.Sleep(t.Context(), c.gap)
					_, _ = client.Write([]byte("x"))
				}
				_ = client.Close()
			})
			x, begin := newExchange(pipeWriter{httptest.NewRecorder(), server}, httptest.NewRequest("POST", "/", nil), nil), time.Now()
			if _, err := io.ReadAll(&body{ReadCloser: server, of: x}); !errors.Is(err, c.want) || time.Since(begin) != c.took {
				t.Errorf("%s: got %v after %s", c.name, err, time.Since(begin))
			}
		})
	}
}
