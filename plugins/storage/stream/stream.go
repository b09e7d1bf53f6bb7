// Package stream connects the core with stores that have no files. A store implements storage.StreamPlugin. Serve turns
// it into a storage.Plugin, which lends sockets instead of files. In the core, NewClient turns the storage.Plugin into
// a storage.StreamPlugin again. Dir is the core's side of one such store, with a Log for each partition.
//
// A channel is one end of a socket pair. A write group is sent as one frame. Its acknowledgement repeats the write
// group's epoch, base offset and checksum. The data of a large write group can be passed in shared memory; see window.
// If a store's process ends before it has answered, the Log opens at the next process and sends the same write group
// again. The store recognises a write group that it already has by epoch, base offset and checksum.
//
// The bytes in flight are limited for all partitions together. Every request has a deadline. A store that misses a
// deadline is killed, because the outcome can be determined only after its process has ended. The package starts no
// process.
package stream

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/trunkline-mq/trunkline/internal/system/sys"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/storeframe"
)

// Errors on a channel.
var (
	// ErrBroken means that a channel or its deadline ended before the answer. The outcome is unknown.
	ErrBroken = errors.New("channel to the store is broken")
	// ErrBadAnswer means that a store's answer is impossible. No part of the answer was used.
	ErrBadAnswer = errors.New("store returned an invalid response")
	// ErrFailed means that the store reported a failure that is not part of the contract. The outcome is unknown.
	ErrFailed = errors.New("store failed")
)

// pair creates the two ends of a channel: one to lend and one to serve.
func pair() (lent *os.File, served net.Conn, err error) {
	fds, err := sys.SocketPair(unix.SOCK_STREAM)
	if err != nil {
		return nil, nil, fmt.Errorf("socket pair for a channel: %w", os.NewSyscallError("socketpair", err))
	}
	lent = os.NewFile(uintptr(fds[0]), "channel of a store")
	mine := os.NewFile(uintptr(fds[1]), "channel of the core")
	served, err = net.FileConn(mine) // duplicates the descriptor and sets close-on-exec
	if err := errors.Join(err, mine.Close()); err != nil {
		return nil, nil, errors.Join(err, lent.Close())
	}
	return lent, served, nil
}

// channel is the core's end of a channel. Only one request at a time may use it.
//
// A store without files uses the same contract and gRPC service as other stores. The file in a lease is a socket for
// appends, and the file in an extent is a socket for reads. So the plugin needs no second address, and a slow partition
// does not delay others. A single connection for all partitions and a separate service were rejected.
type channel struct {
	conn   net.Conn
	header [storeframe.RequestBytes]byte
	parts  [2][]byte // parts of a frame; kept so that sending does not allocate
	frame  net.Buffers
	shared window
}

// dial opens a channel on f, which must be a stream socket. It takes ownership of f.
func dial(f storage.File) (*channel, error) {
	if f == nil {
		return nil, fmt.Errorf("%w: no channel was lent", ErrBadAnswer)
	}
	fd, err := unix.FcntlInt(f.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err := errors.Join(err, f.Close()); err != nil {
		return nil, fmt.Errorf("channel: %w", err)
	}
	file := os.NewFile(uintptr(fd), "channel of a store")
	kind, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_TYPE)
	if err != nil || kind != unix.SOCK_STREAM {
		return nil, errors.Join(fmt.Errorf("%w: what was lent is not a stream socket", ErrBadAnswer), file.Close())
	}
	conn, err := net.FileConn(file)
	if err := errors.Join(err, file.Close()); err != nil {
		return nil, fmt.Errorf("%w: what was lent is not a channel: %w", ErrBadAnswer, err)
	}
	return &channel{conn: conn}, nil
}

// close closes the channel. It may be called during ask, which then fails with an unknown outcome.
func (c *channel) close() {
	_ = c.conn.Close()
	c.shared.close()
}

// ask sends a request with its payload. It returns the header and the payload of the answer. That payload may use the
// memory of the parameter into. After an error, ErrBroken or ErrBadAnswer, the channel cannot be used again.
func (c *channel) ask(r storeframe.Request, payload, into []byte, patience time.Duration) (storeframe.Answer, []byte, error) {
	if err := c.conn.SetDeadline(time.Now().Add(patience)); err != nil {
		return storeframe.Answer{}, nil, fmt.Errorf("%w: %w", ErrBroken, err)
	}
	if err := c.send(&r, payload); err != nil {
		return storeframe.Answer{}, nil, fmt.Errorf("%w: send: %w", ErrBroken, err)
	}
	head := c.header[:storeframe.AnswerBytes]
	if _, err := io.ReadFull(c.conn, head); err != nil {
		return storeframe.Answer{}, nil, fmt.Errorf("%w: answer: %w", ErrBroken, err)
	}
	a, err := storeframe.ParseAnswer(head)
	switch {
	case err != nil:
		return a, nil, fmt.Errorf("%w: %w", ErrBadAnswer, err)
	case a.Op != r.Op || a.Base != r.Base || a.Epoch != r.Epoch || a.Sum != r.Sum:
		return a, nil, fmt.Errorf("%w: asked for %d@%d/%d/%08x, answered %d@%d/%d/%08x", ErrBadAnswer,
			r.Op, r.Base, r.Epoch, r.Sum, a.Op, a.Base, a.Epoch, a.Sum)
	}
	if !c.shared.answered(a.Window) {
		return a, nil, fmt.Errorf("%w: it took a window that it was not offered", ErrBadAnswer)
	}
	if cap(into) < a.Length {
		into = make([]byte, a.Length)
	}
	into = into[:a.Length]
	if _, err := io.ReadFull(c.conn, into); err != nil {
		return a, nil, fmt.Errorf("%w: payload: %w", ErrBroken, err)
	}
	return a, into, nil
}

// send sends a request. The payload follows on the socket, or is placed in the window.
func (c *channel) send(r *storeframe.Request, payload []byte) error {
	placed, offer, err := c.shared.place(payload)
	if err != nil {
		return err
	}
	if r.Placed = placed; placed {
		payload = nil
	}
	header := r.AppendTo(c.header[:0])
	switch {
	case offer != nil:
		if err = sendWith(c.conn, header, offer); err == nil {
			_, err = c.conn.Write(payload)
		}
	case len(payload) == 0:
		_, err = c.conn.Write(header)
	default:
		c.parts = [2][]byte{header, payload}
		c.frame = c.parts[:]
		_, err = c.frame.WriteTo(c.conn)
		c.parts = [2][]byte{}
	}
	return err
}

// resultError returns the contract's error for a store's answer.
func resultError(a storeframe.Answer, text []byte) error {
	var err error
	switch a.Status {
	case storeframe.OK:
		return nil
	case storeframe.Full:
		err = storage.ErrFull
	case storeframe.Stale:
		err = storage.ErrLeaseStale
	case storeframe.Mismatch:
		err = storage.ErrHeldMismatch
	case storeframe.OutOfRange:
		err = storage.ErrOffsetOutOfRange
	case storeframe.NotOpen:
		err = storage.ErrNotOpen
	default:
		err = ErrFailed
	}
	return fmt.Errorf("%w (%q)", err, text) // quoted, because it is the store's text
}

// statusOf returns the status that stands for err in an answer.
func statusOf(err error) storeframe.Status {
	for _, s := range []struct {
		err    error
		status storeframe.Status
	}{
		{storage.ErrFull, storeframe.Full}, {storage.ErrLeaseStale, storeframe.Stale}, {storage.ErrHeldMismatch, storeframe.Mismatch},
		{storage.ErrOffsetOutOfRange, storeframe.OutOfRange}, {storage.ErrNotOpen, storeframe.NotOpen},
	} {
		if errors.Is(err, s.err) {
			return s.status
		}
	}
	if err != nil {
		return storeframe.Failed
	}
	return storeframe.OK
}

// connections holds open connections and their goroutines, which are closed together.
type connections struct {
	mu     sync.Mutex
	open   map[net.Conn]struct{}
	closed bool
	tasks  sync.WaitGroup
}

// serve runs f in a goroutine, and closes conn when f returns. After close, it only closes conn and returns false.
func (s *connections) serve(conn net.Conn, f func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		_ = conn.Close()
		return false
	}
	if s.open == nil {
		s.open = make(map[net.Conn]struct{})
	}
	s.open[conn] = struct{}{}
	s.tasks.Go(func() {
		f()
		_ = conn.Close()
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.open, conn)
	})
	return true
}

// close closes all connections and waits for their goroutines.
func (s *connections) close() {
	s.mu.Lock()
	s.closed = true
	for conn := range s.open {
		_ = conn.Close()
	}
	s.mu.Unlock()
	s.tasks.Wait()
}
