// Package socket has the handling of client connections that all protocols share: accepting, sending and closing.
package socket

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// acceptRetry is the pause after an accept that failed because the process has too many open files.
const acceptRetry = 50 * time.Millisecond

// Accept passes the connections of l to serve, which must not block. It returns nil when l is closed.
func Accept(l net.Listener, log *slog.Logger, serve func(net.Conn)) error {
	for {
		nc, err := l.Accept()
		switch {
		case err == nil:
			serve(nc)
		case errors.Is(err, net.ErrClosed):
			return nil
		case errors.Is(err, syscall.EMFILE), errors.Is(err, syscall.ENFILE), errors.Is(err, syscall.ECONNABORTED):
			log.Warn("connection not accepted", "err", err)
			time.Sleep(acceptRetry)
		default:
			return fmt.Errorf("accept: %w", err)
		}
	}
}

// LingerTime is how long a client may take to read the reason for which the server closes its connection.
const LingerTime = 2 * time.Second

// Linger closes the sending side and reads until the peer closes its own. Closing a socket with unread input sends a
// reset, and a reset can discard the last bytes written.
func Linger(nc net.Conn) {
	if half, ok := nc.(interface{ CloseWrite() error }); ok {
		if half.CloseWrite() != nil {
			return
		}
	}
	_ = nc.SetReadDeadline(time.Now().Add(LingerTime))
	_, _ = io.Copy(io.Discard, nc) // returns when the peer closes its side, or at the deadline
}

// Pacer keeps a rate. The writer's goroutine calls it.
type Pacer interface {
	// Slice returns how many of n bytes to write at once.
	Slice(n int) int
	// Pace returns when n bytes may be written.
	Pace(n int)
}

// Sender writes to a connection.
type Sender struct {
	Conn     net.Conn
	Deadline time.Duration  // longest time for which the peer may accept no bytes
	Pacer    Pacer          // nil: nothing slows the output down
	Progress func(rest int) // called between the pieces of a Send; may be nil
}

// writeBytes is how much one write hands to the socket: small enough that a slow peer shows progress.
const writeBytes = 256 << 10

// Send writes p in pieces and returns how many bytes the socket has accepted.
func (s Sender) Send(p []byte) (sent int, _ error) {
	for len(p) > 0 {
		size := min(len(p), writeBytes)
		if s.Pacer != nil {
			size = s.Pacer.Slice(size)
			s.Pacer.Pace(size)
		}
		if err := s.extend(); err != nil {
			return sent, err
		}
		n, err := s.Conn.Write(p[:size])
		p = p[n:]
		sent += n
		if n == size && len(p) > 0 && s.Progress != nil {
			s.Progress(len(p))
		}
		if errors.Is(err, os.ErrDeadlineExceeded) && n > 0 {
			continue
		}
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return sent, fmt.Errorf("peer accepted nothing for %s: %w", s.Deadline, err)
		}
		if err != nil {
			return sent, err
		}
	}
	return sent, nil
}

func (s Sender) extend() error { return s.Conn.SetWriteDeadline(time.Now().Add(s.Deadline)) }

// Direct returns the connection if it gives access to its socket and has no quota.
func (s Sender) Direct() (syscall.Conn, bool) {
	direct, ok := s.Conn.(syscall.Conn)
	if !ok || s.Pacer != nil && s.Pacer.Slice(math.MaxInt) != math.MaxInt {
		return nil, false
	}
	_, err := direct.SyscallConn()
	return direct, err == nil
}

// TrySend writes as much of p as a Direct connection accepts at once, and returns how many bytes that was. It leaves
// errors to a later Send.
func (s Sender) TrySend(p []byte) (sent int) {
	direct, ok := s.Direct()
	if !ok || len(p) == 0 {
		return 0
	}
	raw, err := direct.SyscallConn()
	if err != nil {
		return 0
	}
	_ = raw.Control(func(fd uintptr) { sent, _ = syscall.Write(int(fd), p) })
	return max(sent, 0)
}

// copyBuffers hold parts of extents on their way to a connection with TLS.
var copyBuffers = sync.Pool{New: func() any { return new([64 << 10]byte) }}

// SendExtent lets the kernel send the bytes if the connection is Direct. Otherwise it copies them. After an error the
// peer may have a part, so the connection must end.
func (s Sender) SendExtent(e handle.Extent) error {
	if direct, ok := s.Direct(); ok {
		return e.SendTo(direct, s.extend)
	}
	buf := copyBuffers.Get().(*[64 << 10]byte)
	defer copyBuffers.Put(buf)
	from := e.Reader()
	for _, left := e.Place(); left > 0; {
		n, err := io.ReadFull(from, buf[:min(left, int64(len(buf)))])
		if err == nil {
			_, err = s.Send(buf[:n])
		}
		if err != nil {
			return err
		}
		left -= int64(n)
	}
	return nil
}
