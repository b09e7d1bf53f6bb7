package service

import (
	"cmp"
	"context"
	"crypto/rand"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/txnrun"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

// Holder is a connection as the holder of a transactional id. The zero value holds none.
type Holder struct {
	user      string
	generated string // the id for transactions that name none
	id        string
	timeout   time.Duration
	granted   txnrun.Holder
	// confirmed is when the coordinator has last returned granted. It is zero if there is any doubt.
	confirmed time.Time
}

// holdTime is how long a private id is used again without Init. A coordinator without room forgets it after twice that.
const holdTime = 5 * time.Minute

func (h *Holder) isPrivate() bool { return strings.HasPrefix(h.id, access.PrivateTransactionPrefix) }

func (h *Holder) isReusable() bool { return h.isPrivate() && time.Since(h.confirmed) < holdTime }

func (h *Holder) confirm(granted txnrun.Holder) {
	h.granted = granted
	if !granted.IsEnding {
		h.confirmed = time.Now()
	}
}

// choose sets the id of the next transaction. A generated id is replaced if its last transaction may not have ended, so
// that one offline partition does not block the connection.
func (h *Holder) choose(user string, r request.Begin) {
	isInDoubt := h.id == h.generated && h.confirmed.IsZero()
	if isInDoubt || h.user != user {
		*h = Holder{user: user, generated: access.PrivateTransactionPrefix + rand.Text()}
	}
	if r.ID == "" {
		r.ID = h.generated
	}
	if r.ID != h.id || r.Timeout != h.timeout {
		*h = Holder{user: user, generated: h.generated, id: r.ID, timeout: r.Timeout}
	}
}

// authorize checks the id. Only the coordinator of a private id can decide whether it belongs to the user.
func (h *Holder) authorize(c *Caller) *errcode.Error {
	if c.mayUseOnlyOwn(Produce, h.id) {
		return checkTransactionName(h.id)
	}
	return c.authorizeTransaction(Produce, h.id)
}

// Begin starts a transaction of up to bytesMax. If the request names an id, its earlier holders are fenced.
func (h *Holder) Begin(ctx context.Context, c *Caller, r request.Begin, bytesMax int) (*Staged, *errcode.Error) {
	h.choose(c.Reference(), r)
	if err := h.authorize(c); err != nil {
		return nil, err
	}
	if err := c.svc.checkTransactionTimeout(r.Timeout, errcode.BadArgs); err != nil {
		return nil, err
	}
	s := &Staged{
		caller: c, groups: GroupStager{c}, holder: h, isNamed: r.ID != "", rules: c.svc.changes.count.Load(), bytesMax: bytesMax,
		topics:    make(map[string]*stagedTopic),
		positions: make(map[groupGeneration][]group.Position),
		acks:      make(map[string][]jetstream.Delivery),
	}
	if !s.isNamed || h.isReusable() {
		return s, nil
	}
	ctx, cancel := context.WithTimeout(ctx, h.timeout)
	defer cancel()
	if err := s.acquire(ctx, txn.Serial(r.After)); err != nil {
		return nil, definite("the transaction has not begun", err)
	}
	return s, nil
}

// Serial returns the serial of a transaction whose client has named the id, or else 0.
func (s *Staged) Serial() int {
	if !s.isNamed {
		return 0
	}
	return int(s.holder.granted.Serial)
}

// acquire makes the connection the holder of its id. after is as in txn.Init.
func (s *Staged) acquire(ctx context.Context, after txn.Serial) *errcode.Error {
	h := s.holder
	granted, err := s.ask(ctx, txnrun.Request{Init: &txn.Init{User: h.user, OwnOnly: h.isPrivate(), Timeout: h.timeout, After: after}})
	if err == nil {
		h.confirm(granted)
	}
	return err
}

// ask sends a request to the coordinator of the id, with retries. A busy private id is not retried, because the
// client can choose another one.
func (s *Staged) ask(ctx context.Context, q txnrun.Request) (granted txnrun.Holder, err *errcode.Error) {
	q.Name = s.holder.id
	var busy *errcode.Error
	err = retryFailover(ctx, func() *errcode.Error {
		granted, err = s.caller.transactions().Do(ctx, q)
		if err != nil && err.Code == errcode.TransactionBusy {
			busy = err
			if s.holder.isPrivate() {
				return nil
			}
		}
		return err
	})
	isCutShort := q.Init != nil && err != nil && ctx.Err() != nil // such an attempt does not show the cause
	if s.holder.isPrivate() || isCutShort {
		return granted, cmp.Or(busy, err)
	}
	return granted, err
}

var failoverPause = backoff.Backoff{Min: 10 * time.Millisecond, Max: 250 * time.Millisecond, Jitter: 0.2}

// retryFailover repeats an attempt until ctx ends, unless its error would remain after a failover.
func retryFailover(ctx context.Context, attempt func() *errcode.Error) *errcode.Error {
	var cause *errcode.Error
	for failures := 1; ; failures++ {
		err := attempt()
		if err == nil || !err.Code.Retriable() || err.Code == errcode.StorageFull || err.Code == errcode.LimitExceeded {
			return err
		}
		if cause == nil || ctx.Err() == nil { // an interrupted attempt does not show the cause
			cause = err
		}
		if failoverPause.Wait(ctx, failures) != nil {
			return errcode.Wrap(cause.Code, cause, "its timeout has passed: "+cause.What, cause.Hint)
		}
	}
}
