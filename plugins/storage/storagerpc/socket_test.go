package storagerpc

import (
	"context"
	"encoding/binary"
	"errors"
	"io/fs"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/trunkline-mq/trunkline/internal/system/sys"
)

// plant sends what a plugin must not send.
func plant(t *testing.T, s *Socket, message []byte, fds ...int) {
	t.Helper()
	var rights []byte
	if len(fds) > 0 {
		rights = unix.UnixRights(fds...)
	}
	if _, _, err := s.conn.WriteMsgUnix(message, rights, nil); err != nil {
		t.Fatal(err)
	}
}

func TestSocketRejectsMalformedMessages(t *testing.T) {
	id := func(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }
	null, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = null.Close() }()
	fd := int(null.Fd())
	for name, c := range map[string]struct {
		send func(t *testing.T, s *Socket)
		all  bool // nothing on this socket is believed any more
	}{
		"no descriptor":    {send: func(t *testing.T, s *Socket) { plant(t, s, id(7)) }},
		"two descriptors":  {send: func(t *testing.T, s *Socket) { plant(t, s, id(7), fd, fd) }},
		"many descriptors": {send: func(t *testing.T, s *Socket) { plant(t, s, id(7), fd, fd, fd, fd, fd, fd, fd, fd, fd, fd) }},
		"a short message":  {send: func(t *testing.T, s *Socket) { plant(t, s, id(7)[:5], fd) }, all: true},
		"a long message":   {send: func(t *testing.T, s *Socket) { plant(t, s, append(id(7), 1), fd) }, all: true},
		"id zero":          {send: func(t *testing.T, s *Socket) { plant(t, s, id(0), fd) }, all: true},
		"an id twice":      {send: func(t *testing.T, s *Socket) { plant(t, s, id(7), fd); plant(t, s, id(7), fd) }, all: true},
	} {
		t.Run(name, func(t *testing.T) {
			core, plugin := pair(t)
			call := core.beginCall()
			defer core.endCall(call)
			before := openDescriptors(t)
			c.send(t, plugin)
			plant(t, plugin, id(8), fd)
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			defer cancel()
			if name == "an id twice" {
				waitFailed(t, core)
			}
			f, err := core.await(ctx, 7)
			if !errors.Is(err, ErrBadAnswer) {
				t.Errorf("take: %v, %v", f, err)
			}
			f, err = core.await(ctx, 8)
			if c.all != errors.Is(err, ErrBadAnswer) {
				t.Errorf("the next one: %v, %v", f, err)
			}
			if err == nil {
				_ = f.Close()
			}
			after := openDescriptors(t)
			tick := time.Tick(time.Millisecond)
			for end := time.Now().Add(time.Minute); after > before && time.Now().Before(end); after = openDescriptors(t) {
				<-tick // both ends close what they do not keep in goroutines of their own
			}
			if after > before {
				t.Errorf("%d descriptors, %d before", after, before)
			}
		})
	}
}

func waitFailed(t *testing.T, s *Socket) {
	t.Helper()
	deadline := time.Now().Add(10 * time.Second)
	for time.Now().Before(deadline) {
		s.mu.Lock()
		err, wake := s.err, s.wake
		s.mu.Unlock()
		if err != nil {
			return
		}
		select {
		case <-wake:
		case <-time.After(time.Until(deadline)):
		}
	}
	t.Fatal("the socket never failed")
}

// pair makes both ends in one process.
func pair(t *testing.T) (core, plugin *Socket) {
	t.Helper()
	core, child, err := SocketPair()
	if err != nil {
		t.Fatal(err)
	}
	fd, err := unix.Dup(int(child.Fd()))
	if err != nil {
		t.Fatal(err)
	}
	plugin, err = SocketFromFd(fd)
	if err := errors.Join(err, child.Close()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(plugin.Close(), core.Close()); err != nil {
			t.Error(err)
		}
	})
	return core, plugin
}

func TestUnclaimedDescriptorsAreClosedWithTheirCall(t *testing.T) {
	core, plugin := pair(t)
	file, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = file.Close() }()
	before := openDescriptors(t)
	long, short := core.beginCall(), core.beginCall()
	for range 3 * unclaimedSlack { // more than may wait
		if _, err := plugin.send(file); err != nil {
			t.Fatal(err)
		}
	}
	last, err := plugin.send(file)
	if err != nil {
		t.Fatal(err)
	}
	core.endCall(short)
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	f, err := core.await(ctx, 1) // the long call is still under way: its file may be any of them
	if err != nil {
		t.Fatal(err)
	}
	_ = f.Close()
	core.endCall(long)
	// The call has ended, so its descriptors are dropped, including any that arrive later.
	gone, stop := context.WithTimeout(context.Background(), 30*time.Millisecond)
	defer stop()
	if _, err := core.await(gone, last); !errors.Is(err, ErrDeadline) {
		t.Errorf("take of what nobody waited for: %v", err)
	}
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for openDescriptors(t) > before {
		select {
		case <-tick.C:
		case <-ctx.Done():
			t.Fatalf("%d descriptors, %d before", openDescriptors(t), before)
		}
	}
}

func TestSocketIsDrainedAfterMalformedMessage(t *testing.T) {
	core, plugin := pair(t)
	file, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = file.Close() }()
	plant(t, plugin, []byte("?"))
	for range 2000 { // several times what it holds
		if _, err := plugin.send(file); err != nil {
			t.Fatal(err)
		}
	}
	if err := core.Close(); err != nil {
		t.Error(err)
	}
	if _, err := plugin.send(file); err == nil {
		t.Error("sent to a core that is gone")
	}
	if _, err := core.await(context.Background(), 1); !errors.Is(err, ErrBadAnswer) {
		t.Errorf("take: %v", err)
	}
}

func TestAwaitAfterPluginClosesReturnsOnlyDescriptorsAlreadySent(t *testing.T) {
	core, plugin := pair(t)
	file, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = file.Close() }()
	call := core.beginCall()
	defer core.endCall(call)
	id, err := plugin.send(file)
	if err != nil {
		t.Fatal(err)
	}
	if err := plugin.Close(); err != nil {
		t.Fatal(err)
	}
	f, err := core.await(context.Background(), id) // was sent before the end
	if err != nil {
		t.Fatal(err)
	}
	_ = f.Close()
	if _, err := core.await(context.Background(), id+1); !errors.Is(err, ErrUnavailable) {
		t.Errorf("take after the end: %v", err)
	}
}

func TestNonSocketDescriptorIsRejected(t *testing.T) {
	file, err := os.CreateTemp(t.TempDir(), "f")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = file.Close() }()
	if _, err := SocketFromFd(int(file.Fd())); err == nil {
		t.Error("a file was taken for the lend socket")
	}
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer closeAll(fds[:])
	if _, err := SocketFromFd(fds[0]); err == nil {
		t.Error("a stream socket was taken for the lend socket")
	}
	if _, err := SocketFromFd(-1); err == nil {
		t.Error("no descriptor was taken for the lend socket")
	}
}

func TestDescriptorExhaustionIsReported(t *testing.T) {
	core, plugin := pair(t)
	file, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = file.Close() }()
	call := core.beginCall()
	defer core.endCall(call)
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	probe, err := unix.Dup(int(file.Fd()))
	if err != nil {
		t.Fatal(err)
	}
	_ = unix.Close(probe)
	low := limit
	low.Cur = uint64(probe) // the lowest free number is already too high
	if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &low); err != nil {
		t.Fatal(err)
	}
	id, err := plugin.send(file)
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	var takeErr error
	if err == nil {
		_, takeErr = core.await(ctx, id)
	}
	if err := errors.Join(err, unix.Setrlimit(unix.RLIMIT_NOFILE, &limit)); err != nil {
		t.Fatal(err)
	}
	if !errors.Is(takeErr, ErrDescriptorLost) {
		t.Errorf("take: %v", takeErr)
	}
}

func TestSimulatedFilesCannotBeSent(t *testing.T) {
	_, plugin := pair(t)
	if _, err := plugin.send(noDescriptor{}); !errors.Is(err, fs.ErrInvalid) {
		t.Errorf("send: %v", err)
	}
}

type noDescriptor struct{}

func (noDescriptor) Fd() uintptr  { return ^uintptr(0) }
func (noDescriptor) Close() error { return nil }

func TestReceiveSurvivesTheErrorOfMacOSForALackOfDescriptors(t *testing.T) {
	s := &Socket{trusts: true, wake: make(chan struct{}), arrived: make(map[uint64]arrival)}
	results := []error{unix.EMSGSIZE, nil, net.ErrClosed}
	s.receiveAll(func(message, _ []byte) (n, controlN, flags int, _ *net.UnixAddr, err error) {
		err = results[0]
		results = results[1:]
		binary.BigEndian.PutUint64(message, 7)
		return messageBytes, 0, 0, nil, err
	})
	if _, err := s.await(t.Context(), 7); !errors.Is(err, ErrDescriptorLost) {
		t.Errorf("got %v", err)
	}
}

func TestSentSocketStaysOpenWhileMacOSCouldCollectIt(t *testing.T) {
	fds, err := sys.SocketPair(unix.SOCK_STREAM)
	if err != nil {
		t.Fatal(err)
	}
	defer closeAll(fds[1:])
	synctest.Test(t, func(t *testing.T) {
		sent := &received{fd: fds[0]}
		closeSent(sent, true)
		if sent.closed.Load() {
			t.Error("it was closed at once")
		}
		<-time.After(2 * transitTime)
		if !sent.closed.Load() {
			t.Error("it was never closed")
		}
	})
}
