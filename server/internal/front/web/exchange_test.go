package web

import (
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/server/internal/service/gate"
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

func TestOnlyAChangeThatHasArrivedOutlastsItsLogin(t *testing.T) {
	for _, row := range []struct {
		method          string
		body            io.Reader
		isRead, isEnded bool
	}{
		{"GET", nil, false, true},
		{"HEAD", nil, false, true},
		{"DELETE", nil, false, false},
		{"POST", strings.NewReader("a"), true, false},
		{"POST", strings.NewReader("a"), false, true},
	} {
		r := httptest.NewRequest(row.method, "/", row.body)
		isEnded := false
		x := newExchange(httptest.NewRecorder(), r, func(error) { isEnded = true })
		b := &body{ReadCloser: r.Body, of: x}
		if row.isRead {
			_, _ = io.ReadAll(b) // the next read repeats an error
		}
		x.endLogin(errClosing)
		if _, err := io.ReadAll(b); isEnded != row.isEnded || (err != nil) != row.isEnded {
			t.Errorf("%+v: ended %v, and the body returns %v", row, isEnded, err)
		}
	}
}

func TestStatusChallengesInTheSchemeOfTheRequest(t *testing.T) {
	for sent, want := range map[string]string{"": "Basic", "Basic YTpi": "Basic", "Bearer a": `Bearer realm="Trunkline", error="invalid_token"`} {
		w := httptest.NewRecorder()
		Refuse(w, &http.Request{Header: http.Header{"Authorization": {sent}}}, gate.ErrWrong)
		if got := w.Header().Get("WWW-Authenticate"); !strings.HasPrefix(got, want) {
			t.Errorf("%q: %s", sent, got)
		}
	}
}
