package storagerpc

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/trunkline-mq/trunkline/internal/system/sys"
	"github.com/trunkline-mq/trunkline/plugins/storage"
)

// ChildFd is the descriptor as which a plugin's process inherits its end of the socket: the first of exec's extra files.
const ChildFd = 3

// A message on the socket is the lend id, big endian, with exactly one descriptor.
const messageBytes = 8

// roomDescriptors is the number of descriptors that a receive has room for. Only one is valid. The others are closed
// here instead of being dropped by the kernel.
const roomDescriptors = 8

// sendDeadline bounds a send: the core drains the socket always, so a full one means that it is gone or stopped.
const sendDeadline = 5 * time.Second

// unclaimedSlack is how many descriptors may wait unclaimed beyond one for each call in flight: late ones of calls
// that were given up. A plugin that sends more must not be able to use up the core's descriptors.
const unclaimedSlack = 64

// handedBackMax is the number of returned descriptors that a plugin keeps until the call that names them.
const handedBackMax = 1 << 16

// Socket carries file descriptors between a plugin's process and the core, in both directions. gRPC carries everything
// else. It is safe for concurrent use.
type Socket struct {
	conn *net.UnixConn
	// trusts: the other end is the core. It names whatever it sends, so nothing is closed for want of a call.
	trusts bool           // immutable once drained
	last   atomic.Uint64  // lend id sent last
	done   sync.WaitGroup // the draining goroutine

	mu      sync.Mutex
	calls   map[uint64]struct{} // in flight, by number
	begun   uint64              // number of the last call begun
	arrived map[uint64]arrival  // by lend id, not yet taken
	wake    chan struct{}       // closed and replaced when something arrives
	err     error               // why no more descriptors will arrive
}

// arrival holds the descriptor received for an id.
type arrival struct {
	file  *received
	err   error
	begun uint64 // calls up to this one may be the one it belongs to
}

// SocketPair makes the two ends. The core keeps the first; the second is given to the child as descriptor 3
// and closed by the caller once the child runs. The core's end is drained from now on until Close.
func SocketPair() (core *Socket, child *os.File, err error) {
	fds, err := sys.SocketPair(sys.MessageSocket)
	if err != nil {
		return nil, nil, fmt.Errorf("socket pair for descriptors: %w", os.NewSyscallError("socketpair", err))
	}
	child = os.NewFile(uintptr(fds[1]), "lend socket of the plugin")
	core, err = newSocket(fds[0])
	if err != nil {
		return nil, nil, errors.Join(err, child.Close())
	}
	core.done.Go(core.drain)
	return core, child, nil
}

// SocketFromFd takes over the plugin's end, which is descriptor 3 in a process that the host started. It is drained from now
// on until Close.
func SocketFromFd(fd int) (*Socket, error) {
	kind, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_TYPE)
	if err != nil {
		return nil, fmt.Errorf("descriptor %d is not the lend socket: %w", fd, os.NewSyscallError("getsockopt", err))
	}
	if kind != sys.MessageSocket {
		return nil, fmt.Errorf("descriptor %d is not the lend socket: type %d", fd, kind)
	}
	s, err := newSocket(fd)
	if err != nil {
		return nil, err
	}
	s.trusts = true
	s.done.Go(s.drain)
	return s, nil
}

// newSocket takes fd over.
func newSocket(fd int) (*Socket, error) {
	f := os.NewFile(uintptr(fd), "lend socket")
	conn, err := net.FileConn(f) // a duplicate, close-on-exec
	if err := errors.Join(err, f.Close()); err != nil {
		return nil, fmt.Errorf("lend socket: %w", err)
	}
	unixConn, ok := conn.(*net.UnixConn)
	if !ok {
		return nil, errors.Join(fmt.Errorf("lend socket is a %T", conn), conn.Close())
	}
	return &Socket{
		conn: unixConn, wake: make(chan struct{}),
		calls: make(map[uint64]struct{}), arrived: make(map[uint64]arrival),
	}, nil
}

// Close closes the socket and all unused descriptors, and waits for the reading goroutine. It may be called more than
// once.
func (s *Socket) Close() error {
	err := s.conn.Close()
	s.done.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failLocked(fmt.Errorf("%w: lend socket closed", ErrUnavailable))
	s.dropLocked()
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// send passes f's descriptor on and returns the id that names it. The caller still owns f.
func (s *Socket) send(f storage.File) (uint64, error) {
	fd := int(f.Fd())
	if fd < 0 {
		return 0, fmt.Errorf("lend: %w: the file has no descriptor", fs.ErrInvalid)
	}
	id := s.last.Add(1)
	message := binary.BigEndian.AppendUint64(nil, id)
	if err := s.conn.SetWriteDeadline(time.Now().Add(sendDeadline)); err != nil {
		return 0, fmt.Errorf("lend: %w", err)
	}
	for begin := time.Now(); ; <-time.After(time.Millisecond) {
		_, _, err := s.conn.WriteMsgUnix(message, unix.UnixRights(fd), nil)
		if err == nil {
			return id, nil
		}
		isFull := sys.Portable && errors.Is(err, unix.EMSGSIZE) // macOS does not wait for room for a descriptor
		if !isFull || time.Since(begin) > sendDeadline {
			return 0, fmt.Errorf("lend: %w", err)
		}
	}
}

// drain receives until the socket ends.
func (s *Socket) drain() { s.receiveAll(s.conn.ReadMsgUnix) }

func (s *Socket) receiveAll(read func(message, control []byte) (n, controlN, flags int, _ *net.UnixAddr, _ error)) {
	message := make([]byte, messageBytes+1) // one extra byte, to detect longer messages
	control := make([]byte, unix.CmsgSpace(4*roomDescriptors))
	for {
		n, controlN, flags, _, err := read(message, control)
		// Without a free descriptor, macOS drops the one that was sent and fails. The next read returns the message.
		if errors.Is(err, unix.EMSGSIZE) || errors.Is(err, unix.EMFILE) {
			n, controlN, flags, _, err = read(message, control)
			if controlN == 0 {
				flags |= unix.MSG_CTRUNC
			}
		}
		if err != nil {
			s.mu.Lock()
			s.failLocked(fmt.Errorf("%w: lend socket: %w", ErrUnavailable, err))
			s.mu.Unlock()
			return
		}
		fds, err := parseRights(control[:controlN])
		if err != nil || n != messageBytes {
			closeAll(fds)
			s.mu.Lock()
			s.failLocked(fmt.Errorf("%w: message of %d bytes on the lend socket", ErrBadAnswer, n))
			s.mu.Unlock()
			continue // continue to read, because the sender must never block
		}
		s.store(binary.BigEndian.Uint64(message), fds, flags&unix.MSG_CTRUNC != 0)
	}
}

func parseRights(control []byte) ([]int, error) {
	messages, err := unix.ParseSocketControlMessage(control)
	if err != nil {
		return nil, err
	}
	var all []int
	for i := range messages {
		fds, err := unix.ParseUnixRights(&messages[i])
		if err != nil {
			return all, err
		}
		all = append(all, fds...)
	}
	return all, nil
}

func closeAll(fds []int) {
	for _, fd := range fds {
		_ = unix.Close(fd) // never used
	}
}

// store stores a received descriptor for the call whose answer will name its id.
func (s *Socket) store(id uint64, fds []int, truncated bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, twice := s.arrived[id]
	switch {
	case s.err != nil:
		closeAll(fds)
		return
	case id == 0 || twice:
		closeAll(fds)
		s.failLocked(fmt.Errorf("%w: lend id %d used twice", ErrBadAnswer, id))
		return
	case len(s.arrived) >= s.roomLocked():
		closeAll(fds) // the call that names it will say so at its deadline
		return
	}
	a := arrival{begun: s.begun}
	switch {
	case truncated && len(fds) == 0:
		a.err = fmt.Errorf("%w: lend %d: this process has no descriptor left to receive it", ErrDescriptorLost, id)
	case truncated || len(fds) != 1:
		closeAll(fds)
		a.err = fmt.Errorf("%w: lend %d came with %d descriptors or more", ErrBadAnswer, id, len(fds))
	default:
		a.file = &received{fd: fds[0]}
	}
	s.arrived[id] = a
	s.sweepLocked()
	s.wakeLocked()
}

// roomLocked is how many descriptors may wait.
func (s *Socket) roomLocked() int {
	if s.trusts {
		return handedBackMax
	}
	return len(s.calls) + unclaimedSlack
}

// beginCall registers a call in flight; end must follow.
func (s *Socket) beginCall() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.begun++
	s.calls[s.begun] = struct{}{}
	return s.begun
}

// endCall closes descriptors that arrived for completed calls and were not used.
func (s *Socket) endCall(call uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.calls, call)
	s.sweepLocked()
}

func (s *Socket) sweepLocked() {
	if s.trusts {
		return
	}
	oldest := s.begun + 1
	for call := range s.calls {
		oldest = min(oldest, call)
	}
	for id, a := range s.arrived {
		if a.begun < oldest {
			a.drop()
			delete(s.arrived, id)
		}
	}
}

// await waits for the descriptor named id until ctx ends.
func (s *Socket) await(ctx context.Context, id uint64) (storage.File, error) {
	for {
		s.mu.Lock()
		a, ok := s.arrived[id]
		delete(s.arrived, id)
		err, wake := s.err, s.wake
		s.mu.Unlock()
		switch {
		case ok && a.err != nil:
			return nil, a.err
		case ok:
			return a.file, nil
		case err != nil:
			return nil, err
		}
		select {
		case <-wake:
		case <-ctx.Done():
			return nil, fmt.Errorf("%w: lend %d was named and never came: %w", ErrDeadline, id, context.Cause(ctx))
		}
	}
}

// failLocked makes later calls of take fail with the first reason and closes waiting descriptors.
func (s *Socket) failLocked(err error) {
	if s.err != nil {
		return
	}
	s.err = err
	if !errors.Is(err, ErrUnavailable) { // after a normal end, earlier descriptors may still be used
		s.dropLocked()
	}
	s.wakeLocked()
}

func (s *Socket) dropLocked() {
	for id, a := range s.arrived {
		a.drop()
		delete(s.arrived, id)
	}
}

func (s *Socket) wakeLocked() {
	close(s.wake)
	s.wake = make(chan struct{})
}

func (a arrival) drop() {
	if a.file != nil {
		_ = a.file.Close() // never used
	}
}

// received is a borrowed descriptor. Only Close closes it.
type received struct {
	fd     int
	closed atomic.Bool
}

func (r *received) Fd() uintptr { return uintptr(r.fd) }

func (r *received) Close() error {
	if r.closed.Swap(true) {
		return fs.ErrClosed
	}
	return os.NewSyscallError("close", unix.Close(r.fd))
}
