package kafka

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/carry"
	"github.com/trunkline-mq/trunkline/server/internal/front/kafka/wire"
	"github.com/trunkline-mq/trunkline/server/internal/service/gate"
)

const (
	// produceBytesMax is the default limit of Kafka's brokers, up to which clients fill their requests.
	produceBytesMax = 100 << 20
	// loginBytesMax limits the requests before a login. A token may have 32 KiB.
	loginBytesMax = 40 << 10
	// elementBytes estimates the memory for one element of a request, and for its answer.
	elementBytes = 512
	// readBytes is the buffer of a connection. Larger requests are read into their frames.
	readBytes = 4 << 10
)

// input is the state of a connection's reader.
type input struct {
	ctx      context.Context // ends when no more requests are read; those that wait are answered then
	from     *bufio.Reader
	inside   bool      // a part of a request has arrived
	deadline time.Time // of the socket
	reserved *budget.Reservation
	running  *call // the newest request, unless it is a Produce
	carried  *call // a Produce whose batch the reader writes itself; may be nil

	isDrained bool // the last read has taken all input that had arrived
}

// call is a request until it is answered.
type call struct {
	wire.Request
	frame    *frame
	bytes    int           // in conn.memory
	produced *produced     // only for a Produce
	done     chan struct{} // for all others; closed when it was carried out
	raw      bool          // frame is a message of SASL without a header
}

// readAll reads requests until the connection ends, and returns why.
func (c *conn) readAll() (err error) {
	if err := c.secure(); err != nil {
		return err
	}
	c.in.from = bufio.NewReaderSize(source{c}, readBytes)
	read := func() (work carry.Work) {
		c.guard(func() { work, err = c.read() })
		return work
	}
	carry.Run(read(), read)
	return err
}

// read reads requests until it has a batch to write, or the connection ends.
func (c *conn) read() (work carry.Work, err error) {
	if c.in.carried != nil {
		err = c.finishCarried()
	}
	for err == nil {
		var k *call
		k, err = c.readNext()
		if err != nil {
			break
		}
		work = carriedBy(k)
		if work != nil {
			c.in.carried = k
			break
		}
		err = c.passOn(k)
	}
	return work, err
}

// readNext reads a request. It queues the batches of a Produce.
func (c *conn) readNext() (*call, error) {
	size, err := c.awaitRequest()
	if err != nil {
		return nil, err
	}
	k, err := c.readCall(size)
	if err != nil {
		return nil, err
	}
	if c.login.isIn() && !precedesLogin(k.Key) && c.login.hasExpired() { // while the request arrived
		return nil, errExpired
	}
	if r, ok := k.Body.(*kmsg.ProduceRequest); ok {
		k.produced = c.produce(r, k.frame)
	} else {
		k.done, c.in.running = make(chan struct{}), k
	}
	return k, nil
}

// passOn gives a request to the writer.
func (c *conn) passOn(k *call) error {
	c.unanswered.Add(1)
	select {
	case c.answers <- k:
		return nil
	case <-c.ctx.Done():
		return c.ctx.Err()
	}
}

// awaitRequest returns the size of the next request, when the connection has room for it and may send it. It reads
// while the last request is carried out, so that it notices a client that has gone.
func (c *conn) awaitRequest() (int, error) {
	c.in.inside = false
	if !c.login.isIn() { // the deadline depends on the result
		c.awaitRunning()
	}
	if _, err := c.in.from.Peek(1); err != nil {
		return 0, err
	}
	c.seen.requests.Add(1)
	c.awaitRunning()
	for c.memory.add(0) > c.tuned.Pending && c.in.ctx.Err() == nil {
		select {
		case <-c.memory.freed:
		case <-c.in.ctx.Done():
		}
	}
	c.in.inside = true
	head, err := c.in.from.Peek(4)
	err = cmp.Or(err, c.in.ctx.Err())
	if err != nil {
		return 0, err
	}
	size := int(int32(binary.BigEndian.Uint32(head)))
	if head[0] == 0x16 && head[1] == 0x03 { // a handshake record
		return 0, errors.New("the client uses TLS, but this server has no certificate; " +
			"set tls.cert_file, or the client's security.protocol to PLAINTEXT or SASL_PLAINTEXT")
	}
	if size < 2 || size > produceBytesMax {
		return 0, fmt.Errorf("the input begins with %q, which is not a Kafka request with at most %d bytes; is the client meant for another port?",
			head, produceBytesMax)
	}
	head, err = c.in.from.Peek(6)
	if err != nil {
		return 0, err
	}
	key := kmsg.Key(binary.BigEndian.Uint16(head[4:]))
	limit := c.tuned.Pending
	setting := "limits.pending"
	if (c.login.raw || precedesLogin(key)) && (!c.login.isIn() || c.login.hasExpired()) {
		limit, setting = loginBytesMax, "the limit before authentication, which allows a token of 32 KiB"
	} else if err := c.admit(); err != nil {
		return 0, err
	} else if key == kmsg.Produce {
		limit = c.tuned.PendingTotal / 2
		setting = "half of limits.pending_total"
	}
	if size > limit {
		return 0, fmt.Errorf("a request of %d bytes exceeds %s", size, setting)
	}
	_, err = c.in.from.Discard(4)
	return size, err
}

func (c *conn) awaitRunning() {
	if k := c.in.running; k != nil {
		select {
		case <-k.done:
		case <-c.ctx.Done():
		}
		c.in.running = nil
	}
}

// readCall reads and decodes a request. After an error the connection ends, so its memory is not returned.
func (c *conn) readCall(size int) (k *call, err error) {
	k = &call{bytes: size, raw: c.login.raw}
	k.frame, err = c.readFrame(size)
	if err != nil {
		return nil, err
	}
	c.seen.active.Store(time.Now().UnixMilli())
	if k.raw {
		return k, nil
	}
	k.Request, err = wire.Decode(k.frame.bytes)
	switch {
	case err == wire.ErrVersion && k.Key == kmsg.ApiVersions:
		return k, nil
	case err == nil && !isOffered(k.Key):
		err = wire.ErrVersion
	}
	if err != nil {
		return nil, fmt.Errorf("%s (key %d), version %d: %w", k.Key.Name(), k.Key, k.Version, err)
	}
	if string(k.ClientID) != c.clientID() {
		c.seen.clientID.Store(new(string(k.ClientID)))
	}
	c.srv.counts.requests[k.Key].Add(1)
	k.bytes += k.Elements * elementBytes
	c.memory.add(k.Elements * elementBytes)
	return k, nil
}

// readFrame reads the bytes of a request, which conn.memory counts. A large one waits for room in the budget.
func (c *conn) readFrame(size int) (*frame, error) {
	if _, err := c.in.from.Peek(min(size, readBytes)); err != nil { // a size alone takes no memory
		return nil, err
	}
	if err := c.in.reserved.Wait(c.in.ctx, size); err != nil {
		return nil, err
	}
	c.memory.add(size)
	c.in.reserved.Release()
	f := newFrame(size)
	f.bytes = f.bytes[:size]
	_, err := io.ReadFull(c.in.from, f.bytes[:size-1])
	if err == nil { // the last byte passes through the buffer, which then shows whether another request follows
		f.bytes[size-1], err = c.in.from.ReadByte()
	}
	return f, err
}

// source reads from the socket within the connection's deadlines and quota.
type source struct{ *conn }

func (c source) Read(p []byte) (int, error) {
	var deadline time.Time
	late := "the client has paused within a request for limits.write_deadline"
	if c.IsStranger() {
		deadline = c.seen.start.Add(c.tuned.LoginTimeout)
		late = "the client did not authenticate within auth.timeout"
	} else if c.in.inside {
		deadline = time.Now().Add(c.tuned.WriteDeadline)
	}
	if err := c.readUntil(deadline); err != nil {
		return 0, err
	}
	session := c.login.session.Load()
	p = p[:session.Slice(gate.In, len(p))]
	n, err := c.nc.Read(p)
	c.in.isDrained = n < len(p)
	c.seen.add(&c.seen.bytesIn, int64(n))
	session.Pace(gate.In, n, c.slowDown)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = errors.New(late)
	}
	return n, err
}

// readUntil sets the deadline for reads, and returns an error if the reader has to stop.
func (c *conn) readUntil(t time.Time) error {
	if !t.Equal(c.in.deadline) {
		c.in.deadline = t
		_ = c.nc.SetReadDeadline(t) // the read fails on a closed connection
	}
	return c.in.ctx.Err()
}
