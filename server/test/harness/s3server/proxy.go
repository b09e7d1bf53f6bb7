package s3server

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/minio/minio-go/v7/pkg/signer"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
)

// Faults are what a Proxy does to each new request. The zero value passes it on.
type Faults struct {
	Delay           time.Duration
	Hang            bool // until the next Set
	Refuse          bool // the connection is closed without an answer
	StripConditions bool // as a store without conditional writes
}

// Proxy stands in front of a Server. It is safe for concurrent use.
type Proxy struct {
	Endpoint
	Requests atomic.Int64 // all that have arrived

	forward *httputil.ReverseProxy
	state   atomic.Pointer[proxyState]
}

type proxyState struct {
	Faults
	replaced chan struct{}
}

// Proxy starts a proxy that ends with t.
func (s *Server) Proxy(t testing.TB) *Proxy {
	transport := &http.Transport{MaxIdleConnsPerHost: 128, DisableCompression: true}
	p := &Proxy{forward: &httputil.ReverseProxy{
		Transport: transport, BufferPool: new(buffers), ErrorLog: log.New(io.Discard, "", 0),
		Rewrite: func(r *httputil.ProxyRequest) { // the header Host stays, because it is signed
			r.Out.URL.Scheme = "http"
			r.Out.URL.Host = s.Address
		},
	}}
	p.Key = s.Key
	p.Set(Faults{})
	server := httptest.NewServer(http.HandlerFunc(p.serve))
	p.Address = strings.TrimPrefix(server.URL, "http://")
	t.Cleanup(func() {
		p.Set(Faults{Refuse: true})
		server.CloseClientConnections()
		server.Close()
		transport.CloseIdleConnections()
	})
	return p
}

// Set replaces the faults, also for the requests that hang.
func (p *Proxy) Set(faults Faults) {
	if old := p.state.Swap(&proxyState{faults, make(chan struct{})}); old != nil {
		close(old.replaced)
	}
}

func (p *Proxy) serve(w http.ResponseWriter, r *http.Request) {
	p.Requests.Add(1)
	state := p.state.Load()
	for state.Hang {
		select {
		case <-state.replaced:
			state = p.state.Load()
		case <-r.Context().Done():
			panic(http.ErrAbortHandler)
		}
	}
	if state.Refuse || state.Delay > 0 && backoff.Sleep(r.Context(), state.Delay) != nil {
		panic(http.ErrAbortHandler)
	}
	if state.StripConditions {
		r.Header.Del("If-Match")
		r.Header.Del("If-None-Match")
		r = signer.SignV4(*r, p.Key, SecretKey, "", "us-east-1") // the old signature covers them
	}
	p.forward.ServeHTTP(w, r)
}

// buffers keep the proxy cheap for benchmarks.
type buffers struct{ pool sync.Pool }

func (b *buffers) Get() []byte {
	if buffer, ok := b.pool.Get().(*[]byte); ok {
		return *buffer
	}
	return make([]byte, 256<<10)
}

func (b *buffers) Put(buffer []byte) { b.pool.Put(&buffer) }
