package trunkline

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// privateID is the transactional id of a connection. The server begins further transactions of it without a write.
type privateID struct{ name string }

func (p *privateID) get() string {
	if p.name == "" {
		p.name = "_TXN." + rand.Text()
	}
	return p.name
}

func (p *privateID) forget() { p.name = "" }

// heldIDs has the newest serial of each named id. With it, a fenced client does not take the id back.
type heldIDs struct {
	mu      sync.Mutex
	serials map[string]int64
}

// heldIDsMax limits the memory of a client that uses each id only once.
const heldIDsMax = 1 << 16

func (h *heldIDs) get(id string) int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.serials[id]
}

// advance notes the answer to a BEGIN that has named the serial from. It is lower if the id had expired.
func (h *heldIDs) advance(id string, from, to int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.serials == nil || len(h.serials) > heldIDsMax {
		h.serials = make(map[string]int64)
	}
	if known := h.serials[id]; id != "" && (known == from || known < to) {
		h.serials[id] = to
	}
}

// txSession is a connection that serves one transaction at a time.
type txSession struct {
	*link.Session
	client    *Client
	privateID privateID
}

// idleSessionsMax is the number of such connections that a client keeps. Further ones are closed after their use.
const idleSessionsMax = 64

// acquireSession returns an idle session, or else a new one.
func (c *Client) acquireSession() (*txSession, error) {
	select {
	case s := <-c.idle:
		return s, nil
	default:
		return c.newSession()
	}
}

func (c *Client) newSession() (*txSession, error) {
	s := &txSession{Session: link.NewSession(link.NewDialer(&c.opt.Options, "transaction", true), &publisherLink{c, true}), client: c}
	return s, c.add(s)
}

func (s *txSession) release() {
	if s.client.opt.Once && s.Living() == nil { // it would not connect again
		s.close()
		return
	}
	select {
	case s.client.idle <- s:
	default:
		s.close()
	}
}

func (s *txSession) close() {
	s.client.drop(s)
	s.Close()
}

// retry repeats an attempt at one server after the other, until ctx ends. It does not wait for room on a disk.
func (s *txSession) retry(ctx context.Context, attempt func(*link.Link) error) error {
	opt := s.client.opt
	for failures := 1; ; failures++ {
		l, err := s.Get(ctx)
		if err != nil {
			return err
		}
		err = attempt(l)
		if err != nil && ctx.Err() != nil {
			s.Leave(l) // the server may hang
		}
		if opt.Once || !isWorthAnotherServer(err) || fault.HasCode(err, errcode.StorageFull) {
			return err
		}
		s.Leave(l)
		opt.Log.Debug("asking again", "component", "transaction", "err", err)
		if ended := opt.Backoff.Wait(ctx, failures); ended != nil {
			return fmt.Errorf("%w: %s", ended, err.Error())
		}
	}
}

const (
	// outcomeGrace is how long the question about an outcome outlives the caller's context.
	outcomeGrace = 2 * time.Second
	// outcomeAttemptTime limits that question at one broker.
	outcomeAttemptTime = 5 * time.Second
)

// finalOutcome aborts a transaction unless it is decided. It uses a new connection, because the others may lead to a
// broker that hangs.
func (c *Client) finalOutcome(ctx context.Context, id string, serial int64, limit time.Duration) string {
	s, err := c.newSession()
	if err != nil {
		return TransactionUnknown
	}
	defer s.close()
	asking, cancel := context.WithTimeout(context.WithoutCancel(ctx), max(limit, outcomeGrace))
	defer cancel()
	stop := context.AfterFunc(ctx, func() {
		_ = backoff.Sleep(asking, outcomeGrace) // it also ends with the question
		cancel()
	})
	defer stop()
	text := fmt.Sprintf("TXN ABORT %s %d", id, serial)
	var info Transaction
	err = s.retry(asking, func(l *link.Link) error {
		attempt, cancel := context.WithTimeoutCause(asking, outcomeAttemptTime, errNoAnswer)
		defer cancel()
		a, err := l.Call(attempt, text, false)
		if err != nil {
			return err
		}
		return decode(text, a.Data, &info)
	})
	if err != nil {
		c.opt.Log.Warn("cannot find out the outcome", "component", "transaction", "id", id, "serial", serial, "err", err)
		return TransactionUnknown
	}
	return info.Outcome
}
