//go:build linux || darwin

package server

import (
	"context"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/front/text"
	"github.com/trunkline-mq/trunkline/server/internal/front/web"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/api"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/console"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/monitor"
)

// serveHTTP starts HTTP before the other steps of the start, which may have to wait. /readyz shows for what.
func (s *Server) serveHTTP() {
	port := s.opt.Listeners.HTTP
	if port == nil {
		return
	}
	s.http = web.New(s.health.now)
	var task sync.WaitGroup
	task.Go(func() { s.end(s.http.ServeTLS(port, s.certs.tls)) })
	s.stopLater(func() {
		s.endHTTP()
		task.Wait()
	})
}

// addMonitoring serves the metrics, the monitoring pages of NATS, and the profiles.
func (s *Server) addMonitoring(identity text.Identity) {
	if s.http == nil {
		return
	}
	source := monitor.Source{
		Service: s.service, NATS: s.monitor, Clients: s.registry, Identity: identity,
		Writes: s.writes, Certificates: s.certs.validities, Logger: s.log,
	}
	if len(s.opt.Listeners.Kafka) > 0 {
		source.Kafka = s.kafka.Counts
	}
	for path, page := range source.Pages() {
		s.http.Handle(path, page)
	}
	s.profiles.Store(s.cfg.HTTPProfiles)
	s.http.Mount("GET "+monitor.ProfilesPath, monitor.Profiles(s.gate, s.profiles.Load))
}

// addConsoleAndAPI serves both, and logs the address of the console.
func (s *Server) addConsoleAndAPI() {
	if s.http == nil {
		return
	}
	s.http.SetAPI(api.New(s.gate))
	s.http.Mount("/", console.New(s.gate, s.opt.Config.Auth.ConsoleURL))
	scheme := "http"
	if s.certs.tls != nil {
		scheme = "https"
	}
	address := s.opt.Listeners.HTTPAddress()
	if at, ok := s.opt.Listeners.HTTP.Addr().(*net.TCPAddr); ok && at.IP.IsUnspecified() {
		address = fmt.Sprint("localhost:", at.Port)
	}
	s.log.Info("the web console is ready", "url", scheme+"://"+address+"/")
}

// endHTTP stops HTTP and waits for requests in progress. It may be called more than once.
func (s *Server) endHTTP() {
	if s.http == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), s.timeForClients(time.Second))
	defer cancel()
	if err := s.http.Shutdown(ctx); err != nil {
		s.log.Warn("HTTP connections were closed", "err", err)
	}
}
