//go:build linux

package program

import (
	"errors"
	"fmt"
	"net"
	"syscall"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
	"github.com/trunkline-mq/trunkline/server/internal/program/server"
)

// openPorts opens the listeners of a configuration. After an error none is open.
func openPorts(cfg config.Config) (ports server.Listeners, err error) {
	ports.Clients, err = listenAfter(cfg.Data, "clients", "listen", cfg.Listen)
	if err == nil {
		ports.HTTP, err = listenAfter(cfg.Data, "HTTP", "http", cfg.HTTP)
	}
	if err == nil {
		ports.Kafka, err = listenAfter(cfg.Data, "Kafka's clients", "kafka", cfg.Kafka.Listen)
	}
	if err != nil {
		return server.Listeners{}, errors.Join(err, ports.Close())
	}
	return ports, nil
}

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
