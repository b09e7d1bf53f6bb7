package trunkline

import (
	"context"
	"fmt"
	"iter"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/clients/go/internal/resume"
)

// Subscription delivers the records of a topic or a partition as they become visible.
type Subscription struct{ s *stream }

// Subscribe follows a topic, such as "orders", "orders/2", "orders@earliest" or "orders/2@17", or live subjects.
// Without a position it starts with the next new record. Records of one partition arrive in order. If the topic does
// not exist, Subscribe waits for it. ctx limits only the call, not the subscription. If the caller stops reading, TCP
// slows the server down, and after a while the server closes the connection.
//
// When the connection ends, the subscription resumes on a new one after the last record of each partition. Messages on
// live subjects that were published in between are lost, which a *GapError reports.
func (c *Client) Subscribe(ctx context.Context, address string) (*Subscription, error) {
	if err := checkField("address", address); err != nil {
		return nil, err
	}
	for try := 1; ; try++ {
		sub, err := c.subscribe(ctx, address)
		if err == nil {
			return sub, nil
		}
		if c.opt.Once || ctx.Err() != nil || !fault.IsRetriable(err) {
			return nil, fmt.Errorf("subscribe to %s: %w", address, err)
		}
		if ended := c.opt.Backoff.Wait(ctx, try); ended != nil {
			return nil, fmt.Errorf("subscribe to %s: %w: %w", address, ended, err)
		}
	}
}

// subscribe makes the request on one connection.
func (c *Client) subscribe(ctx context.Context, address string) (*Subscription, error) {
	resumeAt := address
	if c.opt.Once {
		resumeAt = ""
	}
	s, err := c.newStream(ctx, "subscription to "+address, resumeAt)
	if err != nil {
		return nil, err
	}
	answered := make(chan error, 1)
	err = s.link.Send("SUB "+address+" "+resume.MainSID, link.Request{Done: func(a link.Answer) {
		if s.resumer != nil && s.resumer.tracker.StartPartly(a.Err) {
			a.Err = nil
		}
		answered <- a.Err
	}})
	if err == nil {
		select {
		case err = <-answered:
		case <-s.first: // a record shows that the server has accepted the request; the reader may block before it handles the answer
		case <-ctx.Done():
			err = context.Cause(ctx)
		}
	}
	if err != nil {
		s.close()
		return nil, err
	}
	if s.resumer != nil {
		s.keeper.Go(s.keepConnected)
	}
	return &Subscription{s}, nil
}

// Messages yields records in the order of arrival and waits for more. It ends when ctx ends, Stop is called, the login
// or the permission is revoked or, without retries, the link ends. The last error that it yields is the reason. After
// other errors it continues: a *ServerError with Async set, such as CORRUPT or TOPIC_DELETED, or a *GapError.
// STORAGE_UNAVAILABLE means that partitions are offline. The subscription delivers the others, and reads these when they
// return. The loop may continue or break. After a break, a new call continues with the next record. Only one
// iteration may run at a time.
func (s *Subscription) Messages(ctx context.Context) iter.Seq2[*Record, error] {
	return s.s.messages(ctx)
}

// Buffered returns the number of received records that were not yielded yet. If it is 0, Messages may have to wait for
// the next record.
func (s *Subscription) Buffered() int { return int(s.s.waits.Load()) }

// Stop ends the subscription, discards buffered records and waits for the subscription's goroutines. An iteration in
// progress ends with ErrClosed. Stop may be called more than once.
func (s *Subscription) Stop() { s.s.close() }
