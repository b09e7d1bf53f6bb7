// Package web serves HTTP. It answers the questions of an orchestrator: whether the process is alive (/livez), and whether
// it serves (/readyz). Package monitor adds the pages for monitoring. The console and the API are behind a Gate.
//
// Any web page can have a browser send requests here. Requests of other origins that could change something are refused, and
// answers are marked so that a browser does not hand them to pages of other origins.
//
// # HTTP requests
//
// web.Gate admits each request of the console and the API, and opens a session for it. A lost login or a shutdown ends
// its context, and exchange.go applies deadlines and quota.
package web

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Server serves HTTP on one listener.
type Server struct {
	http http.Server
	mux  *http.ServeMux
	api  atomic.Pointer[http.Handler] // nil: the broker is starting
}

// timeout bounds reading a request and writing its answer.
const timeout = 5 * time.Second

// headerBytesMax limits the URL and the headers of a request. It has room for the positions of all partitions of a topic.
const headerBytesMax = 64 << 10

// Probe has the parameters of /readyz.
type Probe struct {
	CaughtUp  bool // the broker must also have caught up since its start
	AllowFull bool // a full disk is only a warning
}

// Readiness returns why the broker does not serve, or nil.
type Readiness func(Probe) error

func (ready Readiness) serve(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	var probe Probe
	for name, field := range map[string]*bool{"caught_up": &probe.CaughtUp, "allow_full": &probe.AllowFull} {
		value, err := strconv.ParseBool(query.Get(name))
		if err != nil && query.Has(name) {
			protect(w.Header())
			http.Error(w, name+" must be true or false", http.StatusBadRequest)
			return
		}
		*field = value
	}
	answerProbe(w, ready(probe))
}

// New returns a server.
func New(ready Readiness) *Server {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, _ *http.Request) { answerProbe(w, nil) })
	mux.HandleFunc("GET /readyz", ready.serve)
	origins := http.NewCrossOriginProtection()
	origins.SetDenyHandler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { Fail(w, r, errOrigin) }))
	s := &Server{mux: mux, http: http.Server{
		Handler: origins.Handler(mux), ReadTimeout: timeout, WriteTimeout: timeout, IdleTimeout: time.Minute, MaxHeaderBytes: headerBytesMax,
	}}
	mux.HandleFunc("/v1/", s.serveAPI)
	return s
}

// TimeWrites returns a writer whose time limit begins with each write. On a busy machine, the check of a password or the
// collection of the metrics can use up a limit that begins with the request.
func TimeWrites(w http.ResponseWriter) http.ResponseWriter {
	renewTimeout(w)
	return timedWriter{w}
}

type timedWriter struct{ http.ResponseWriter }

func (w timedWriter) Write(p []byte) (int, error) {
	renewTimeout(w.ResponseWriter)
	return w.ResponseWriter.Write(p)
}

// renewTimeout starts the time for writing an answer again. A failure shows in that write.
func renewTimeout(w http.ResponseWriter) {
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(timeout))
}

// SetAPI sets the handler for the paths below /v1.
func (s *Server) SetAPI(h http.Handler) { s.api.Store(&h) }

// serveAPI answers 503 during the start, because a client would take 404 for a missing topic.
func (s *Server) serveAPI(w http.ResponseWriter, r *http.Request) {
	if api := s.api.Load(); api != nil {
		(*api).ServeHTTP(w, r)
		return
	}
	Fail(w, r, errcode.New(errcode.StorageUnavailable, "the server is starting", "try again when /readyz answers 200"))
}

// Handle adds a page, also while the server runs. A browser does not show it to pages of other origins.
func (s *Server) Handle(path string, page http.HandlerFunc) {
	s.mux.HandleFunc("GET "+path, func(w http.ResponseWriter, r *http.Request) {
		protect(w.Header())
		page(w, r)
	})
}

// Mount adds a handler for all methods, also while the server runs. A path that ends with a slash includes those below
// it. The handler must be one of Gate.Guard, unless it shows nothing of the broker.
func (s *Server) Mount(path string, h http.Handler) { s.mux.Handle(path, h) }

func protect(h http.Header) {
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
}

func answerProbe(w http.ResponseWriter, fault error) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	protect(w.Header())
	warnings, serves := errors.AsType[Warnings](fault)
	if fault != nil && !serves {
		w.WriteHeader(http.StatusServiceUnavailable)
		_, _ = fmt.Fprintln(w, fault)
		return
	}
	_, _ = fmt.Fprintln(w, "ok")
	for _, warning := range warnings {
		_, _ = fmt.Fprintln(w, "warning:", warning)
	}
}

// Warnings is the result of a broker that serves, but has problems. /readyz lists them, and answers 200, because taking
// the broker out of service would not help.
type Warnings []string

func (w Warnings) Error() string { return strings.Join(w, "; ") }

// Serve serves l until Shutdown; then it returns nil.
func (s *Server) Serve(l net.Listener) error {
	if err := s.http.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// Shutdown stops serving and waits for answers in progress until ctx ends.
func (s *Server) Shutdown(ctx context.Context) error { return s.http.Shutdown(ctx) }
