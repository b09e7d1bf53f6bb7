//go:build linux || darwin

package program

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/sys"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/program/server"
)

// openPorts opens the listeners of the configuration. After an error none is open.
func (p *program) openPorts(ctx context.Context) (ports server.Listeners, err error) {
	ports.Clients, err = p.listenAfter(ctx, "clients", "listen", p.cfg.Listen)
	if err == nil {
		ports.HTTP, err = p.listenAfter(ctx, "HTTP", "http", p.cfg.HTTP)
	}
	if err == nil {
		ports.WebSocket, err = p.listenAfter(ctx, "WebSocket", "websocket", p.cfg.WebSocket.Listen)
	}
	if err != nil {
		return server.Listeners{}, errors.Join(err, ports.Close())
	}
	for _, address := range p.cfg.Kafka.Listen {
		l, err := p.listenAfter(ctx, "Kafka clients", "kafka", address)
		if err != nil {
			return server.Listeners{}, errors.Join(err, ports.Close())
		}
		ports.Kafka = append(ports.Kafka, l)
	}
	ports.KafkaIPv6 = listenOnIPv6Loopback(p.cfg.Kafka.Listen, ports.Kafka)
	return ports, nil
}

// listenOnIPv6Loopback adds ::1 to each listener for localhost, because that name is advertised, and some clients try only its
// first address. It ignores errors, because the machine may lack IPv6, or the configuration may list that address too.
func listenOnIPv6Loopback(addresses []string, open []net.Listener) map[int]net.Listener {
	added := make(map[int]net.Listener)
	for i, address := range addresses {
		if !strings.HasPrefix(strings.ToLower(address), "localhost:") {
			continue
		}
		_, port, _ := net.SplitHostPort(open[i].Addr().String())
		if l, err := net.Listen("tcp", net.JoinHostPort("::1", port)); err == nil {
			added[i] = l
		}
	}
	return added
}

// listenAfter works like listen. If the address is in use, and so is the data directory, it waits: after a quick
// restart, the earlier server may still be stopping.
func (p *program) listenAfter(ctx context.Context, what, key, addr string) (net.Listener, error) {
	ctx, cancel := context.WithTimeout(ctx, datadir.LockWait)
	defer cancel()
	for attempt := 0; ; attempt++ {
		l, err := listen(what, key, addr)
		if !errors.Is(err, syscall.EADDRINUSE) {
			return l, err
		}
		holder := datadir.Holder(p.cfg.Data)
		if holder == "" {
			return listen(what, key, addr) // the earlier server may have ended just now
		}
		if attempt == 0 {
			p.log.Warn("the address is in use, and another server uses the data directory; this one will take over when that server exits",
				"address", addr, "data", p.cfg.Data, "holder", holder, "gives_up_after", datadir.LockWait.String())
		}
		select {
		case <-time.After(listenRetry):
		case <-ctx.Done():
			return nil, err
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
	l, err := listenAlone(addr, sys.Portable)
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, &inUseError{fmt.Sprintf("address %s for %s is in use: stop what uses it, or choose another with --%s (port 0 picks one)", addr, what, key)}
	}
	if err != nil {
		return nil, fmt.Errorf("cannot listen for %s: %w; choose another address with --%s", what, err, key)
	}
	return l, nil
}

// probeTimeout limits the test whether a program of this machine accepts connections at an address.
const probeTimeout = 200 * time.Millisecond

// listenAlone opens a listener. With probes, it first tries to connect, because macOS lets a listener on one address
// take the clients of another program that listens on all addresses.
func listenAlone(addr string, probes bool) (net.Listener, error) {
	if probes {
		if conn, err := net.DialTimeout("tcp", addr, probeTimeout); err == nil {
			_ = conn.Close() // nothing was sent
			return nil, syscall.EADDRINUSE
		}
	}
	return net.Listen("tcp", addr)
}

// inUseError says that another program listens on an address.
type inUseError struct{ text string }

func (e *inUseError) Error() string { return e.text }

// Unwrap returns the reason.
func (e *inUseError) Unwrap() error { return syscall.EADDRINUSE }
