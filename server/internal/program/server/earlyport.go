//go:build linux || darwin

package server

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
)

const (
	// heldMax limits the clients that wait for the end of the start. When more arrive, the oldest is disconnected.
	heldMax = 256
	// firstLineTime is how long a connection may take to show that it is no client.
	firstLineTime = time.Second
	firstLineMax  = 64
)

// earlyPort is the client port of a broker whose voters must reach each other before it can serve clients. Until the
// first call of Accept, it passes on the connections that begin with a greeting, and holds all others unread.
type earlyPort struct {
	*net.TCPListener
	greeting string
	pass     func(net.Conn) // gets the connection after its first line
	stop     func()         // ends the early phase

	mu   sync.Mutex
	held []net.Conn
}

func newEarlyPort(l net.Listener, greeting string, pass func(net.Conn)) *earlyPort {
	p := &earlyPort{TCPListener: l.(*net.TCPListener), greeting: greeting, pass: pass}
	ctx, cancel := context.WithCancel(context.Background())
	var task sync.WaitGroup
	task.Go(func() { p.sortAll(ctx) })
	p.stop = sync.OnceFunc(func() {
		cancel()
		_ = p.SetDeadline(time.Now()) // a closed port ends the loop too
		task.Wait()
		_ = p.SetDeadline(time.Time{})
	})
	return p
}

func (p *earlyPort) sortAll(ctx context.Context) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	for ctx.Err() == nil {
		nc, err := p.AcceptTCP()
		if err != nil { // for example, too many files are open
			_ = backoff.Sleep(ctx, firstLineTime)
			continue
		}
		tasks.Go(func() { p.sort(nc) })
	}
}

func (p *earlyPort) sort(nc *net.TCPConn) {
	_ = nc.SetReadDeadline(time.Now().Add(firstLineTime)) // on a closed connection, the next call fails too
	line, err := peekLine(nc)
	_ = nc.SetReadDeadline(time.Time{})
	switch {
	case err != nil && !errors.Is(err, os.ErrDeadlineExceeded):
		_ = nc.Close()
	case bytes.HasPrefix(line, []byte(p.greeting)):
		_, _ = io.ReadFull(nc, line) // these bytes have arrived
		p.pass(nc)
	default:
		p.hold(nc)
	}
}

// peekLine returns the first line without consuming it. The line is empty if it exceeds firstLineMax.
func peekLine(nc *net.TCPConn) (line []byte, _ error) {
	raw, err := nc.SyscallConn()
	if err != nil {
		return nil, err
	}
	buffer := make([]byte, firstLineMax)
	var ended error
	err = raw.Read(func(fd uintptr) (done bool) {
		n, _, err := syscall.Recvfrom(int(fd), buffer, syscall.MSG_PEEK)
		if errors.Is(err, syscall.EAGAIN) {
			return false
		}
		if n <= 0 {
			ended = io.EOF
			return true
		}
		line = buffer[:bytes.IndexByte(buffer[:n], '\n')+1]
		return len(line) > 0 || n == len(buffer)
	})
	return line, errors.Join(err, ended)
}

func (p *earlyPort) hold(nc net.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.held = append(p.held, nc)
	if len(p.held) > heldMax {
		_ = p.held[0].Close()
		p.held = p.held[1:]
	}
}

// dequeue returns nil if no connection is held.
func (p *earlyPort) dequeue() net.Conn {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.held) == 0 {
		return nil
	}
	oldest := p.held[0]
	p.held = p.held[1:]
	return oldest
}

// Accept returns the held connections first.
func (p *earlyPort) Accept() (net.Conn, error) {
	p.stop()
	if nc := p.dequeue(); nc != nil {
		return nc, nil
	}
	return p.TCPListener.Accept()
}

// close disconnects the clients that are still held, after a start that has failed.
func (p *earlyPort) close() {
	p.stop()
	for nc := p.dequeue(); nc != nil; nc = p.dequeue() {
		_ = nc.Close()
	}
}
