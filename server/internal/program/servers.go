//go:build linux

package program

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/front/web"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/console"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/monitor"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
)

// listenAfter works like listen. If the address is in use, and so is the data directory, it waits: after a quick
// restart, the earlier server may still be stopping.
func listenAfter(data, what, key, addr string) (net.Listener, error) {
	for begin := time.Now(); ; time.Sleep(listenRetry) {
		l, err := listen(what, key, addr)
		if !errors.Is(err, syscall.EADDRINUSE) || time.Since(begin) > datadir.LockWait || datadir.Holder(data) == "" {
			return l, err
		}
	}
}

// listenRetry is the pause before an address is tried again.
const listenRetry = 50 * time.Millisecond

// listen opens a listener, or none if the address is "-" or "".
func listen(what, key, addr string) (net.Listener, error) {
	if addr == "" || addr == "-" {
		return nil, nil
	}
	l, err := net.Listen("tcp", addr)
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, &inUseError{fmt.Sprintf("address %s for %s is in use: stop what uses it, or choose another with --%s (port 0 picks one)", addr, what, key)}
	}
	if err != nil {
		return nil, fmt.Errorf("cannot listen for %s: %w; choose another address with --%s", what, err, key)
	}
	return l, nil
}

// inUseError says that another program listens on an address.
type inUseError struct{ text string }

func (e *inUseError) Error() string { return e.text }

// Unwrap returns the reason.
func (e *inUseError) Unwrap() error { return syscall.EADDRINUSE }

func closeListener(l net.Listener) error {
	if l == nil {
		return nil
	}
	if err := l.Close(); !errors.Is(err, net.ErrClosed) {
		return err
	}
	return nil
}

// health holds the result of /readyz.
type health struct {
	ready atomic.Pointer[func() error]
	data  atomic.Pointer[datadir.Dir] // nil: it is not open yet
}

// is has another ask why the server does not serve.
func (h *health) is(ready func() error) { h.ready.Store(&ready) }

// isNot says why the server does not serve.
func (h *health) isNot(why string) { h.is(func() error { return errors.New(why) }) }

// now leaves the reasons out once there are users, because they have names and addresses, and a probe needs no login.
func (h *health) now() error {
	err := (*h.ready.Load())()
	if data := h.data.Load(); err == nil || data == nil || !data.HasUsers() {
		return err
	}
	if _, serves := errors.AsType[web.Warnings](err); serves {
		return web.Warnings{"there are problems, which trunkline doctor shows"}
	}
	return web.ErrNotReady
}

// readiness returns the result of /readyz for a broker that has started.
func readiness(b *broker.Broker) error {
	if err := b.Ready(); err != nil {
		return err
	}
	var warnings web.Warnings
	for _, p := range b.Health().Problems {
		if p.Kind != broker.ProblemAccess { // a stranger must not learn that
			warnings = append(warnings, p.What)
		}
	}
	if len(warnings) == 0 {
		return nil
	}
	return warnings
}

// servers holds everything that accepts connections.
type servers struct {
	*layers
	listener     net.Listener
	web          net.Listener // nil: no HTTP
	kafkaPort    net.Listener // nil: Kafka's protocol is not offered
	http         *web.Server
	gate         *web.Gate // of the console and the API; nil before the broker serves
	openHTTP     bool      // HTTP is served, with auth.open_http
	certs        *certificates
	health       health
	lameDuck     config.LameDuck
	reload       func()                    // reads the configuration again
	settle       func()                    // ends changes of topics, which clients wait for
	farewell     func()                    // stops the bridges, which are clients
	handOver     func(ctx context.Context) // makes other brokers the leaders; nil: there is no cluster
	kafkaClients sync.WaitGroup
	tasks        errgroup.Group
	failed       chan error
}

// fail ends the server. Only the first reason counts.
func (s *servers) fail(why error) {
	select {
	case s.failed <- why:
	default:
	}
}

// openPorts opens the listeners, reads their certificates, and starts HTTP. The caller closes the listeners, also after
// an error.
func (s *servers) openPorts(cfg config.Config) (err error) {
	if s.listener, err = listenAfter(cfg.Data, "clients", "listen", cfg.Listen); err != nil {
		return err
	}
	if s.web, err = listenAfter(cfg.Data, "HTTP", "http", cfg.HTTP); err != nil {
		return err
	}
	if s.kafkaPort, err = listenAfter(cfg.Data, "Kafka's clients", "kafka", cfg.Kafka.Listen); err != nil {
		return err
	}
	if s.certs, err = loadCertificates(cfg, clusterAddresses(cfg, s.listener, nil).Peers); err != nil {
		return err
	}
	s.openHTTP = s.web != nil && cfg.Auth.OpenHTTP
	s.health.isNot("starting")
	s.serveHTTP()
	return nil
}

// serveHTTP starts HTTP before the other steps of the start, which may have to wait. /readyz tells for what.
func (s *servers) serveHTTP() {
	if s.web == nil {
		return
	}
	s.http = web.New(s.health.now)
	s.tasks.Go(func() error { s.fail(s.http.ServeTLS(s.web, s.certs.tls)); return nil })
}

// addPages adds the pages for monitoring.
func (s *servers) addPages(from monitor.Source) {
	if s.http == nil {
		return
	}
	for path, page := range from.Pages() {
		s.http.Handle(path, page)
	}
}

// addConsole serves the console, and logs its address.
func (s *servers) addConsole(log *slog.Logger) {
	if s.http == nil {
		return
	}
	s.http.Mount("/", console.New(s.gate))
	scheme, address := "http", s.web.Addr().String()
	if s.certs.tls != nil {
		scheme = "https"
	}
	if at, ok := s.web.Addr().(*net.TCPAddr); ok && at.IP.IsUnspecified() {
		address = fmt.Sprint("localhost:", at.Port)
	}
	log.Info("the web console is ready", "url", scheme+"://"+address+"/")
}

// endHTTP stops HTTP and waits for requests in progress. It may be called more than once.
func (s *servers) endHTTP(log *slog.Logger) error {
	if s.web != nil {
		quick, done := context.WithTimeout(context.Background(), time.Second)
		defer done()
		if err := s.http.Shutdown(quick); err != nil {
			log.Warn("HTTP connections were closed", "err", err)
		}
	}
	return s.tasks.Wait()
}

func (s *servers) serveClients(log *slog.Logger) {
	if s.kafkaPort != nil {
		s.kafkaClients.Go(func() { s.fail(s.kafka.Serve(s.kafkaPort)) })
		log.Info("the port for Kafka's clients is ready", "address", s.kafkaPort.Addr().String())
	}
	s.tasks.Go(func() error { s.fail(s.clients.Serve(s.listener)); return nil })
}

// run waits for the end and shuts down: no new connections, queued answers out, then everybody gone.
func (s *servers) run(signals, hups <-chan os.Signal, log *slog.Logger) error {
	fault := s.untilTold(signals, hups, log)
	s.health.isNot("going down")
	s.leave(signals)
	s.farewell()
	ctx, cancel := context.WithTimeout(context.Background(), drainTime)
	defer cancel()
	var second errgroup.Group
	second.Go(func() error {
		select {
		case <-signals: // a second signal: do not wait
			cancel()
		case <-ctx.Done():
		}
		return nil
	})
	second.Go(func() error { s.settle(); return nil })
	fault = errors.Join(fault, closeListener(s.listener), closeListener(s.kafkaPort))
	s.kafka.Shutdown(ctx)
	var requests sync.WaitGroup
	requests.Go(func() { s.gate.Shutdown(ctx) })
	s.clients.Shutdown(ctx)
	requests.Wait()
	s.kafkaClients.Wait()
	cancel()
	_ = second.Wait()
	return errors.Join(fault, s.endHTTP(log))
}

// leave hands the partitions over while clients are still served. Another signal ends the wait.
func (s *servers) leave(signals <-chan os.Signal) {
	if s.handOver != nil {
		_ = untilSignal(context.Background(), signals, func(ctx context.Context) error { s.handOver(ctx); return nil }, func() error { return nil })
	}
}

// untilTold serves until a signal or a listener's failure ends it.
func (s *servers) untilTold(signals, hups <-chan os.Signal, log *slog.Logger) error {
	for {
		select {
		case <-hups:
			s.reload()
		case sig := <-signals:
			if sig == syscall.SIGUSR2 {
				s.health.isNot("going down: clients are told to go elsewhere")
				s.leave(signals)
				fault := closeListener(s.listener)
				s.retire(signals, log)
				return fault
			}
			log.Info("shutting down", "signal", sig.String())
			return nil
		case fault := <-s.failed:
			return fault
		}
	}
}

// retire lets clients go elsewhere in their own time. A signal to end ends it.
func (s *servers) retire(signals <-chan os.Signal, log *slog.Logger) {
	log.Info("draining: clients are asked to reconnect to other servers", "grace", s.lameDuck.Grace.String(), "spread", s.lameDuck.Spread.String())
	ctx, cancel := context.WithCancel(context.Background())
	var impatient errgroup.Group
	impatient.Go(func() error {
		for {
			select {
			case sig := <-signals:
				if sig == syscall.SIGUSR2 {
					continue // a reload is already in progress
				}
				cancel()
			case <-ctx.Done():
			}
			return nil
		}
	})
	s.clients.Retire(ctx, s.lameDuck.Grace, s.lameDuck.Spread)
	cancel()
	_ = impatient.Wait()
}
