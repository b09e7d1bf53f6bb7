package web

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service/gate"
)

const (
	// stallTime is how long a client may take to accept sliceBytes of an answer.
	stallTime  = 10 * time.Second
	sliceBytes = 64 << 10
	// bodyTime is how long a client may take to send a body, without the waits for its quota.
	bodyTime = 30 * time.Second
	// farewellTime is what remains for the answer to a request that the server has ended.
	farewellTime = time.Second
)

// exchange is the http.ResponseWriter of an admitted request. It applies the deadlines and the user's quota.
type exchange struct {
	http.ResponseWriter
	conn      *http.ResponseController
	cancel    context.CancelCauseFunc
	onlyReads bool
	session   *gate.Session

	mu       sync.Mutex // guards the deadlines of the connection, and these fields
	endedAt  time.Time  // zero: the server has not ended the request
	reading  bool       // a read of the body is in progress
	received bool       // the whole request has arrived
	finished bool       // the connection may serve another request
}

func newExchange(w http.ResponseWriter, r *http.Request, cancel context.CancelCauseFunc) *exchange {
	return &exchange{ResponseWriter: w, conn: http.NewResponseController(w), cancel: cancel, onlyReads: onlyReads(r), received: r.Body == http.NoBody}
}

func onlyReads(r *http.Request) bool {
	return r.Method == http.MethodGet || r.Method == http.MethodHead
}

// endLogin ends the request with its login. A change that has arrived completely gets its answer, because its outcome
// would otherwise be unknown.
func (x *exchange) endLogin(why *errcode.Error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.onlyReads || !x.received {
		x.endLocked(why)
	}
}

// end ends the request, also if it waits for the client. It does not block.
func (x *exchange) end(why *errcode.Error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.endLocked(why)
}

func (x *exchange) endLocked(why *errcode.Error) {
	x.cancel(why)
	if x.finished || !x.endedAt.IsZero() {
		return
	}
	x.endedAt = time.Now()
	_ = x.conn.SetWriteDeadline(x.endedAt.Add(farewellTime))
	if x.reading {
		_ = x.conn.SetReadDeadline(x.endedAt)
	}
}

// renew sets the deadline for the next write. A failure shows in that write.
func (x *exchange) renew() {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.endedAt.IsZero() {
		_ = x.conn.SetWriteDeadline(time.Now().Add(stallTime))
	}
}

// finish leaves time for what net/http writes after the handler.
func (x *exchange) finish() {
	x.renew()
	x.mu.Lock()
	defer x.mu.Unlock()
	x.finished = true
}

// pause waits for the quota, and reports whether the request may wait further. It ignores a disconnect, because a client
// could otherwise avoid the quota by closing its side of the connection.
func (x *exchange) pause(d time.Duration) bool {
	time.Sleep(d)
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.endedAt.IsZero()
}

func (x *exchange) Write(p []byte) (written int, _ error) {
	for written < len(p) {
		size := max(1, x.session.Slice(gate.Out, min(len(p)-written, sliceBytes)))
		x.session.Pace(gate.Out, size, x.pause)
		x.renew()
		n, err := x.ResponseWriter.Write(p[written : written+size])
		if written += n; err != nil {
			return written, err
		}
	}
	return written, nil
}

// FlushError is the method that http.ResponseController looks for.
func (x *exchange) FlushError() error {
	x.renew()
	return x.conn.Flush()
}

// Flush implements http.Flusher.
func (x *exchange) Flush() { _ = x.FlushError() }

// Unwrap is the method that http.ResponseController looks for.
func (x *exchange) Unwrap() http.ResponseWriter { return x.ResponseWriter }

// body is the body of an admitted request.
type body struct {
	io.ReadCloser
	of    *exchange
	spent time.Duration // in reads
	err   error         // of the last read; after the body's end, a read deadline would cancel the request
}

func (b *body) Read(p []byte) (n int, _ error) {
	if b.err != nil {
		return 0, b.err
	}
	x, begin := b.of, time.Now()
	x.renew() // the first read may write "100 Continue"
	x.setReading(true, begin.Add(bodyTime-b.spent))
	n, b.err = b.ReadCloser.Read(p[:min(len(p), max(1, x.session.Slice(gate.In, len(p))))])
	x.setReading(false, time.Time{})
	b.spent += time.Since(begin)
	x.session.Pace(gate.In, n, x.pause)
	if errors.Is(b.err, io.EOF) && !x.completeBody() {
		b.err = os.ErrDeadlineExceeded // as if the bytes had not been buffered
	}
	return n, b.err
}

// completeBody notes the end of the body, and reports whether it has come before the end of the request.
func (x *exchange) completeBody() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.received = x.endedAt.IsZero()
	return x.received
}

func (x *exchange) setReading(reading bool, until time.Time) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if !x.endedAt.IsZero() {
		until = x.endedAt
	}
	if x.reading = reading; reading {
		_ = x.conn.SetReadDeadline(until)
	}
}
