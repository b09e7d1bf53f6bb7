package trunkline

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

// Reading is a GET in progress.
type Reading struct {
	client   *Client
	stream   atomic.Pointer[stream] // replaced when the reading continues on a new connection
	isClosed atomic.Bool
	answered []string // used by the reader until its goroutine ends
	next     []string

	from    string // the address of the current GET
	left    int    // records that may still follow
	reached Offset // after the last record that the current GET has yielded; 0: none
}

// Get reads up to count records that exist now, starting at an address. It reads the partitions in ascending order.
// Without a position it starts with the earliest records. The caller must iterate the Reading to its end or close it.
func (c *Client) Get(ctx context.Context, address string, count int) (*Reading, error) {
	if err := checkField("address", address); err != nil {
		return nil, err
	}
	if count < 1 {
		return nil, invalid("cannot read %d records; ask for 1 or more", count)
	}
	r := &Reading{client: c, from: address, left: count}
	if err := r.request(ctx); err != nil {
		return nil, err
	}
	return r, nil
}

// request sends the GET on a new connection.
func (r *Reading) request(ctx context.Context) error {
	s, err := r.client.newStream(ctx, "get "+r.from, "")
	if err != nil {
		return fmt.Errorf("get %s: %w", r.from, err)
	}
	r.stream.Store(s)
	if r.isClosed.Load() { // Close may have seen only the previous stream
		s.close()
	}
	if err := s.link.Send("GET "+r.from+" "+strconv.Itoa(r.left), link.Request{Done: r.finish}); err != nil {
		s.close()
		return fmt.Errorf("get %s: %w", r.from, err)
	}
	return nil
}

// resumeAddress returns where the reading continues after an error, or "". A server reads no AUTH while it answers a GET,
// so a reading of one partition renews its login with a new connection.
func (r *Reading) resumeAddress(failure error) string {
	if failure == nil || r.client.opt.Token == nil || r.reached == 0 || r.left == 0 || isAsync(failure) || !fault.IsRetriable(failure) {
		return ""
	}
	at, err := address.Parse([]byte(r.from))
	if err != nil || at.Partition < 0 {
		return ""
	}
	at.Position = address.Position{Kind: address.Offset, N: int64(r.reached)}
	return at.String()
}

// messages yields the records of the first GET and of those that continue it. It returns false after a break.
func (r *Reading) messages(ctx context.Context, yield func(*Record, error) bool) (isFinished bool) {
	for {
		s, from := r.stream.Load(), ""
		for rec, err := range s.messages(ctx) {
			if err == nil {
				r.left--
				r.reached = rec.Offset + 1
			}
			from = r.resumeAddress(err)
			if from == "" && !yield(rec, err) {
				return false
			}
		}
		s.close()
		if from == "" {
			return true
		}
		r.from = from
		r.reached = 0
		if err := r.request(ctx); err != nil {
			return yield(nil, err)
		}
	}
}

// finish runs on the reader after the last record.
func (r *Reading) finish(a link.Answer) {
	s := r.stream.Load()
	if s.final, s.whole = a.Err, true; a.Err == nil {
		r.answered = strings.Fields(string(a.Detail))
	}
}

// Messages yields the records. An error ends the iteration, unless it is a *ServerError with Async set. At the end
// Messages closes the Reading. After a break, a new call continues with the next record.
func (r *Reading) Messages(ctx context.Context) iter.Seq2[*Record, error] {
	return func(yield func(*Record, error) bool) {
		var last error
		isFinished := r.messages(ctx, func(rec *Record, err error) bool {
			last = err
			return yield(rec, err)
		})
		if isFinished && (last == nil || isAsync(last)) {
			r.next = r.answered
		}
	}
}

func isAsync(err error) bool {
	e, ok := errors.AsType[*ServerError](err)
	return ok && e.Async
}

// Next returns one address per partition, at which the next GET continues. Before Messages has ended without an error,
// it returns nil. Only the goroutine that iterates may call it.
func (r *Reading) Next() []string { return r.next }

// Close ends the reading and waits for its goroutines. It may be called more than once.
func (r *Reading) Close() {
	r.isClosed.Store(true)
	r.stream.Load().close()
}
