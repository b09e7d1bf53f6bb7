//go:build linux || darwin

package server

import (
	"cmp"
	"net"
	"slices"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/front/web"
)

// serveWebSocket makes handshakes until the returned listener is closed.
func (s *Server) serveWebSocket() net.Listener {
	l := web.NewWebSockets(web.WebSocketOptions{
		Port: s.opt.Listeners.WebSocket, TLS: s.certs.tls, Users: s.service.Gate(), Audience: s.gate.Audience,
		Origins: s.cfg.WebSocket.Origins, Logger: s.log,
	})
	s.accepting.Go(func() {
		if err := l.Serve(); err != nil {
			s.end(err)
		}
	})
	s.log.Info("the WebSocket port is ready", "address", l.Addr().String())
	return l
}

// webSocketAddress returns the advertised address, or "" without the port.
func (s *Server) webSocketAddress() string {
	if s.opt.Listeners.WebSocket == nil {
		return ""
	}
	derived, _ := s.derivedAddress(s.opt.Listeners.WebSocket, s.cfg.WebSocket.Listen)
	return cmp.Or(s.cfg.WebSocket.Advertise, derived)
}

func (s *Server) webSocketWarnings() (all []metadata.Warning) {
	if s.opt.Listeners.WebSocket == nil {
		return nil
	}
	users := s.service.Gate()
	acceptsCertificates := s.certs.tls != nil && s.certs.tls.ForHTTP().ClientCAs != nil
	if slices.Contains(s.opt.Config.WebSocket.Origins, "*") && (!users.NeedsLogin() || acceptsCertificates) {
		all = append(all, metadata.Warning{What: "websocket.origins admits every web page, and a browser can get in without a password or token",
			Fix: "list the origins of your pages"})
	}
	return all
}
