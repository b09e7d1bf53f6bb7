package objectsrpc

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	objectspb "github.com/trunkline-mq/trunkline/protocol/pluginpb/objects/v1"
)

const (
	// sendBufferBytes lets a sender go on while the receiver waits for a processor. The system may allow less.
	sendBufferBytes = 1 << 20
	acceptPause     = 50 * time.Millisecond
)

type token [8]byte

// transfers passes each connection of the plugin to the call whose token it sends.
type transfers struct {
	listener *net.UnixListener
	closed   <-chan struct{}
	cancel   context.CancelFunc
	tasks    sync.WaitGroup

	mu      sync.Mutex
	count   uint64
	pending map[token]*transfer
}

// transfer is the way of one body.
type transfer struct {
	message   *objectspb.Transfer
	connected chan struct{}
	conn      *net.UnixConn // set under transfers.mu, before connected is closed
}

func listen(socket string) (*transfers, error) {
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: socket})
	if err != nil {
		return nil, fmt.Errorf("listen for the bodies of objects: %w", err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ts := &transfers{listener: listener, closed: ctx.Done(), cancel: cancel, pending: make(map[token]*transfer)}
	ts.tasks.Go(func() { ts.accept(ctx) })
	return ts, nil
}

func (ts *transfers) close() error {
	ts.cancel()
	err := ts.listener.Close()
	ts.tasks.Wait()
	return err
}

func (ts *transfers) accept(ctx context.Context) {
	for {
		conn, err := ts.listener.AcceptUnix()
		if err == nil {
			ts.tasks.Go(func() { ts.identify(ctx, conn) })
			continue
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(acceptPause): // the process may be out of descriptors
		}
	}
}

func (ts *transfers) identify(ctx context.Context, conn *net.UnixConn) {
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	var sent token
	if _, err := io.ReadFull(conn, sent[:]); err != nil || !ts.deliver(sent, conn) {
		_ = conn.Close() // its call has ended, or fails now
	}
}

func (ts *transfers) deliver(sent token, conn *net.UnixConn) bool {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	t, ok := ts.pending[sent]
	if ok {
		delete(ts.pending, sent)
		t.conn = conn
		close(t.connected)
	}
	return ok
}

// begin returns a new transfer. The end of ctx releases it, and closes its connection.
func (ts *transfers) begin(ctx context.Context) *transfer {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	ts.count++
	var id token
	binary.BigEndian.PutUint64(id[:], ts.count)
	t := &transfer{message: &objectspb.Transfer{Socket: ts.listener.Addr().String(), Token: id[:]}, connected: make(chan struct{})}
	ts.pending[id] = t
	context.AfterFunc(ctx, func() {
		ts.mu.Lock()
		delete(ts.pending, id)
		ts.mu.Unlock()
		if t.conn != nil {
			_ = t.conn.Close() // the call reports the outcome
		}
	})
	return t
}

// await returns nil when the plugin has connected.
func (ts *transfers) await(ctx context.Context, t *transfer) error {
	select {
	case <-t.connected:
		return nil
	case <-ts.closed:
		return ErrUnavailable
	case <-ctx.Done():
		return ctx.Err()
	}
}

// connect opens the plugin's end of a transfer. The end of ctx, which is that of the call, closes it.
func connect(ctx context.Context, t *objectspb.Transfer) (net.Conn, error) {
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Net: "unix", Name: t.GetSocket()})
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	_, err = conn.Write(t.GetToken())
	return conn, errors.Join(err, conn.SetWriteBuffer(sendBufferBytes))
}
