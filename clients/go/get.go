package trunkline

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
)

// Reading is a GET in progress.
type Reading struct {
	s        *stream
	answered []string // used by the reader until its goroutine ends
	next     []string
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
	s, err := c.newStream(ctx, "get "+address, "")
	if err != nil {
		return nil, fmt.Errorf("get %s: %w", address, err)
	}
	r := &Reading{s: s}
	if err := s.link.Send("GET "+address+" "+strconv.Itoa(count), link.Request{Done: r.finish}); err != nil {
		s.close()
		return nil, fmt.Errorf("get %s: %w", address, err)
	}
	return r, nil
}

// finish runs on the reader after the last record.
func (r *Reading) finish(a link.Answer) {
	s := r.s
	if s.final, s.whole = a.Err, true; a.Err == nil {
		r.answered = strings.Fields(string(a.Detail))
	}
}

// Messages yields the records. An error ends the iteration, unless it is a *ServerError with Async set. At the end
// Messages closes the Reading. After a break, a new call continues with the next record.
func (r *Reading) Messages(ctx context.Context) iter.Seq2[*Record, error] {
	return func(yield func(*Record, error) bool) {
		var last error
		for rec, err := range r.s.messages(ctx) {
			if last = err; !yield(rec, err) {
				return
			}
		}
		r.s.close()
		if last == nil || isAsync(last) {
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
func (r *Reading) Close() { r.s.close() }
