package mirror

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/admin/restorelog"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/plugins/bridge/nats"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

const (
	// connectionsMax is the number of concurrent requests to the server, whose writes can share an fsync.
	connectionsMax = 16
	// keptBytesMax limits the buffer of an idle connection, which would otherwise keep the size of its largest batch.
	keptBytesMax = 2 << 20
	// targetTimeout is the deadline of a request to the server, which has shorter limits of its own.
	targetTimeout = 40 * time.Second
)

// Target is the mirror's own server. It is safe for concurrent use.
type Target struct {
	session    nats.Session
	idle       chan *connection
	limiter    *rate.Limiter // of bytes; nil: no limit
	written    atomic.Int64  // offsets
	payloadMax atomic.Int64  // limits.payload; 0 before the first request

	// Fake replaces the server in tests.
	Fake func(word string, body []byte) ([]byte, error)
}

type connection struct {
	client *trunkline.Client // nil until it is needed
	writer restorelog.Writer
}

// NewTarget returns a target without connections. With bytesPerSecond 0, it has no limit.
func NewTarget(session nats.Session, bytesPerSecond int64) *Target {
	t := &Target{session: session, idle: make(chan *connection, connectionsMax)}
	for range connectionsMax {
		t.idle <- new(connection)
	}
	if bytesPerSecond > 0 {
		t.limiter = rate.NewLimiter(rate.Limit(bytesPerSecond), int(bytesPerSecond))
	}
	return t
}

// Close waits for the requests in flight, and closes the connections.
func (t *Target) Close() {
	for range connectionsMax {
		if c := <-t.idle; c.client != nil {
			_ = c.client.Close() // no request is in flight
		}
	}
}

// Step sends a step of RESTORE with a body in JSON. result may be nil.
func (t *Target) Step(ctx context.Context, word string, body, result any) error {
	text, err := json.Marshal(body)
	if err != nil {
		return err
	}
	c := <-t.idle
	defer func() { t.idle <- c }()
	text, err = t.send(ctx, c, word, text)
	if err != nil || result == nil {
		return err
	}
	return json.Unmarshal(text, result)
}

func (t *Target) send(ctx context.Context, c *connection, word string, body []byte) (result []byte, err error) {
	if t.Fake != nil {
		return t.Fake(word, body)
	}
	if err := cmp.Or(ctx.Err(), t.session.CheckLock()); err != nil {
		return nil, err
	}
	if c.client == nil {
		c.client, err = t.session.Dial(ctx)
		if err != nil {
			return nil, err
		}
	}
	t.payloadMax.Store(int64(c.client.Info().MaxPayload))
	ctx, cancel := context.WithTimeout(ctx, targetTimeout)
	defer cancel()
	err = restorelog.Send(word, body, c.client.Info().MaxPayload, func(text string, payload []byte, _ bool) (err error) {
		result, err = c.client.Command(ctx, text, payload)
		return err
	})
	if fault, ok := errors.AsType[*trunkline.ServerError](err); ok && fault.Code == errcode.StorageFull { // its hint is to trim
		err = fmt.Errorf("%s: %s; add disk space here, or tier the copy", fault.Code, fault.What())
	}
	return result, err
}

// Write appends the batches that gather adds to a log.
func (t *Target) Write(ctx context.Context, l *CopiedLog, gather func(*restorelog.Writer) error) error {
	c := <-t.idle
	largest := 0
	defer func() {
		if largest > keptBytesMax {
			c.writer = restorelog.Writer{}
		}
		t.idle <- c
	}()
	w := &c.writer
	w.BytesMax = l.Topic.Local.WriteBytes
	w.OffsetsMax = l.Topic.Local.WriteOffsets
	w.Write = func(ctx context.Context, body []byte) error {
		largest = max(largest, len(body))
		if err := t.throttle(ctx, len(body)); err != nil {
			return err
		}
		if _, err := t.send(ctx, c, "WRITE", body); err != nil {
			return err
		}
		t.written.Add(int64(max(w.Next-l.Position(), 0)))
		l.End = w.Next
		l.Err = nil
		return nil
	}
	w.Reset(backup.RestoreWrite{Place: l.Place(), Start: l.start(), KeepsImports: l.Topic.Local.State.Cluster != ""}, l.End)
	if err := gather(w); err != nil {
		return err
	}
	return w.Flush(ctx)
}

func (t *Target) throttle(ctx context.Context, size int) error {
	for ; t.limiter != nil && size > 0; size -= t.limiter.Burst() {
		if err := t.limiter.WaitN(ctx, min(size, t.limiter.Burst())); err != nil {
			return err
		}
	}
	return nil
}

// readBytesMax is the size of the responses that all readers of the source together ask for.
const readBytesMax = 24 << 20

// ReadBytes returns the share of one reader. With a rate, the readers together get the bytes of one second.
func ReadBytes(c *bridge.Mirror, readers int) int {
	return int(min(cmp.Or(c.BytesPerSecond(), readBytesMax), readBytesMax)) / readers
}
