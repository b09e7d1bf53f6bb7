package trunkline

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/tlfake"
)

// patience bounds what a test waits for.
const patience = 2 * time.Minute

func longContext(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}

// fake starts a server in memory and a client that retries quickly.
func fake(t testing.TB, opts []tlfake.Option, more ...Option) (*tlfake.Server, *Client) {
	t.Helper()
	s, err := tlfake.New(opts...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	c, err := Dial(longContext(t), s.Address(), append([]Option{WithDialer(dialFake), WithBackoff(time.Millisecond, 20*time.Millisecond)}, more...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return s, c
}

func newTestProducer(t testing.TB, c *Client, opts ...ProducerOption) *Producer {
	t.Helper()
	p, err := c.NewProducer(opts...)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// results collects outcomes.
type results struct {
	mu   sync.Mutex
	acks []Ack
	errs []error
}

func (r *results) take(ack Ack, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil {
		r.errs = append(r.errs, err)
		return
	}
	r.acks = append(r.acks, ack)
}

func (r *results) count() (acks, errs int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.acks), len(r.errs)
}

// readAll reads everything that addresses hold now.
func readAll(t testing.TB, c *Client, addresses ...string) []Record {
	t.Helper()
	ctx := longContext(t)
	r, err := c.NewConsumer(ctx, addresses, UntilLatest())
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	var all []Record
	for rec, err := range r.Records(ctx) {
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, *rec)
	}
	return all
}
