// Package peertest accepts connections between brokers in tests.
package peertest

import (
	"bufio"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
)

// Listener accepts connections from other brokers, as the client port of a server does.
type Listener struct {
	Address string
	from    net.Listener

	mu    sync.Mutex
	conns []net.Conn
}

// Listen returns a listener that ends with the test. adopt gets each connection, with the text after PEER in its first
// line.
func Listen(t testing.TB, adopt func(nc net.Conn, args []byte)) *Listener {
	t.Helper()
	from, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := &Listener{Address: from.Addr().String(), from: from}
	var tasks sync.WaitGroup
	tasks.Go(func() {
		for {
			nc, err := from.Accept()
			if err != nil {
				return
			}
			l.mu.Lock()
			l.conns = append(l.conns, nc)
			l.mu.Unlock()
			tasks.Go(func() { greet(nc, adopt) })
		}
	})
	t.Cleanup(func() {
		l.Shut()
		tasks.Wait()
	})
	return l
}

// greet sends INFO and reads the first line.
func greet(nc net.Conn, adopt func(net.Conn, []byte)) {
	_, _ = fmt.Fprintf(nc, "INFO {}\r\n")
	text, err := bufio.NewReader(nc).ReadString('\n')
	if err != nil {
		_ = nc.Close()
		return
	}
	_, args, _ := strings.Cut(strings.TrimSpace(text), " ")
	adopt(nc, []byte(args))
}

// Shut closes the port and all connections.
func (l *Listener) Shut() {
	_ = l.from.Close()
	l.Cut()
}

// Cut closes all connections.
func (l *Listener) Cut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, nc := range l.conns {
		_ = nc.Close()
	}
	l.conns = nil
}
