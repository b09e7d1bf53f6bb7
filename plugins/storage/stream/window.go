package stream

import (
	"errors"
	"fmt"
	"net"
	"os"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/trunkline-mq/trunkline/internal/system/sys"
)

const (
	// windowBytes is the size of a window. It fits every write group, unless a single record or a client's own batch is
	// larger. Only pages that were written use memory.
	windowBytes = 1 << 20
	// windowMin is the size from which a write group uses the window. For smaller ones the socket is as good, and a
	// partition with only small write groups needs no window.
	windowMin = 16 << 10
)

// errWindow means that a descriptor is not a window.
var errWindow = errors.New("not a window")

// window is memory that the core shares with the store, in addition to the socket of a channel for appends. A write group
// between 16 KiB and 1 MiB is copied there once, instead of into the socket and out of it. Each channel has its own
// window. Only one write group at a time is in flight, so no order has to be kept.
//
// The core sends the window's descriptor with the first such write group. A store that does not support windows ignores
// the descriptor and gets all data through the socket, so no protocol version is needed. After a missing answer the
// core does not write to the window again, because the store may still read the write group.
//
// Three alternatives were rejected. Larger socket buffers save no copy. One ring buffer for all partitions needs an
// allocator. A window for reads would need many sizes.
type window struct {
	mu     sync.Mutex // held during a copy, so that the memory stays mapped; never during I/O
	state  windowState
	memory []byte   // the mapped memory, while offered or taken
	file   *os.File // only while offered; afterwards the mapping is enough
	closed bool
}

type windowState uint8

const (
	windowNone    windowState = iota // there was no large write group yet
	windowOffered                    // the current write group's header carries its descriptor
	windowTaken                      // the store has mapped it
	windowRefused                    // it could not be created, or the store does not support windows
)

// place copies a write group into the window if there is one with enough room. Otherwise the caller sends the write
// group, together with offer if that is not nil.
func (w *window) place(group []byte) (placed bool, offer *os.File, err error) {
	if len(group) < windowMin || len(group) > windowBytes {
		return false, nil, nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.closed:
		return false, nil, net.ErrClosed
	case w.state == windowTaken:
		copy(w.memory, group)
		return true, nil, nil
	case w.state == windowNone:
		w.offerLocked()
	}
	return false, w.file, nil
}

// offerLocked creates a window. If that fails, all write groups use the socket.
func (w *window) offerLocked() {
	var err error
	if w.file, err = newWindow(); err == nil {
		w.memory, err = mapWindow(int(w.file.Fd()))
	}
	if w.state = windowOffered; err != nil {
		w.refuseLocked()
	}
}

// answered handles the store's answer about the offered window. It returns false if such an answer was not expected.
func (w *window) answered(taken bool) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.state != windowOffered {
		return !taken
	}
	if !taken {
		w.refuseLocked()
		return true
	}
	w.state = windowTaken
	if w.file != nil { // nil if the channel was closed in the meantime
		_ = w.file.Close() // an error does not matter for memory
		w.file = nil
	}
	return true
}

func (w *window) refuseLocked() {
	w.state = windowRefused
	w.dropLocked()
}

func (w *window) dropLocked() {
	if w.file != nil {
		_ = w.file.Close() // an error does not matter for memory
	}
	if w.memory != nil {
		_ = unix.Munmap(w.memory) // cannot fail for mapped memory
	}
	w.file, w.memory = nil, nil
}

// close stops the use of the window.
func (w *window) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.closed = true
	w.dropLocked()
}

// newWindow creates memory with a fixed size, so that both processes can safely map all of it.
func newWindow() (*os.File, error) {
	fd, err := sys.SealedFile("trunkline window", windowBytes)
	if err != nil {
		return nil, fmt.Errorf("window: %w", err)
	}
	return os.NewFile(uintptr(fd), "window of a channel"), nil
}

// mapWindow maps memory of the right size that cannot shrink. It returns errWindow for any other descriptor.
func mapWindow(fd int) ([]byte, error) {
	if !sys.IsSealed(fd) {
		return nil, fmt.Errorf("%w: its size is not sealed", errWindow)
	}
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil || st.Size != windowBytes {
		return nil, fmt.Errorf("%w: it has %d bytes", errWindow, st.Size)
	}
	memory, err := unix.Mmap(fd, 0, windowBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, fmt.Errorf("window: %w", os.NewSyscallError("mmap", err))
	}
	return memory, nil
}

// sendWith sends a header and, with its first byte, a descriptor. If the socket cannot transfer descriptors, it sends
// only the header.
func sendWith(conn net.Conn, header []byte, f *os.File) error {
	to, ok := conn.(*net.UnixConn)
	if !ok {
		_, err := conn.Write(header)
		return err
	}
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	var sent int
	var sending error
	err = raw.Control(func(fd uintptr) { // f stays open during the call
		sent, _, sending = to.WriteMsgUnix(header, unix.UnixRights(int(fd)), nil)
	})
	if err == nil {
		err = sending
	}
	if err == nil && sent < len(header) {
		_, err = to.Write(header[sent:])
	}
	return err
}

// descriptorsMax is the number of descriptors that one receive can accept. Only one is valid; the others help to detect
// errors.
const descriptorsMax = 4

// intake reads from a channel for appends and accepts the window that may arrive with a header.
type intake struct {
	conn       net.Conn
	window     []byte // mapped memory; may be nil
	unreported bool   // no answer has reported yet that the window was accepted
	room       [64]byte
}

func (i *intake) Read(p []byte) (int, error) {
	from, ok := i.conn.(*net.UnixConn)
	if i.window != nil || !ok {
		return i.conn.Read(p) // this call discards descriptors
	}
	n, rights, _, _, err := from.ReadMsgUnix(p, i.room[:unix.CmsgSpace(4*descriptorsMax)])
	if err != nil {
		return 0, err
	}
	if rights > 0 {
		i.acceptWindow(i.room[:rights])
	}
	return n, nil
}

// acceptWindow maps a received window and closes all received descriptors, because the mapping is enough. It ignores
// invalid descriptors. The next answer reports whether the window was accepted.
func (i *intake) acceptWindow(rights []byte) {
	messages, err := unix.ParseSocketControlMessage(rights)
	if err != nil {
		return // no descriptors
	}
	var fds []int
	for _, m := range messages {
		if some, err := unix.ParseUnixRights(&m); err == nil {
			fds = append(fds, some...)
		}
	}
	if len(fds) == 1 {
		if memory, err := mapWindow(fds[0]); err == nil {
			i.window, i.unreported = memory, true
		}
	}
	for _, fd := range fds {
		_ = unix.Close(fd) // the mapping stays valid
	}
}

// reportWindow returns true once after a window was accepted, for the next answer.
func (i *intake) reportWindow() bool {
	untold := i.unreported
	i.unreported = false
	return untold
}

// unmap releases the window. Its data must not be used afterwards.
func (i *intake) unmap() {
	if i.window != nil {
		_ = unix.Munmap(i.window) // cannot fail for mapped memory
		i.window = nil
	}
}
