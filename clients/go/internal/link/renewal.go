package link

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

const (
	// renewalPauseMin limits the rate of renewals that do not extend a login.
	renewalPauseMin = 100 * time.Millisecond
	// renewalsPendingMax limits the unanswered renewals of a connection. At the limit, its login expires.
	renewalsPendingMax = 1000
)

// Renewal extends the login of one connection with fresh tokens. It does not wait for answers, because a slow
// subscriber may read them long after the server has sent them.
type Renewal struct {
	opt     *Options
	send    func(request string, done func(Answer))
	terms   chan loginTerm // one slot, with the newest answer to USER INFO
	pending atomic.Int32   // AUTH requests without an answer
}

// loginTerm is the time for which a login is valid at least.
type loginTerm struct {
	start     time.Time
	length    time.Duration // 0: unknown
	isEndless bool
}

// NewRenewal requests the expiry of a new connection's login. send queues a request without blocking. Its completion
// callbacks must run one at a time.
func NewRenewal(opt *Options, send func(request string, done func(Answer))) *Renewal {
	r := &Renewal{opt: opt, send: send, terms: make(chan loginTerm, 1)}
	r.requestTerm()
	return r
}

func (r *Renewal) requestTerm() {
	term := loginTerm{start: time.Now()}
	r.send("USER INFO", func(a Answer) {
		var user answer.User
		if a.Err == nil && json.Unmarshal(a.Data, &user) == nil && user.Session != nil {
			term.length = time.Duration(user.Session.RemainingMS) * time.Millisecond
		} else {
			term.isEndless = !fault.IsRetriable(a.Err)
		}
		select {
		case <-r.terms:
		default:
		}
		r.terms <- term
	})
}

// Run renews the login until ctx ends. It returns earlier if the login does not expire.
func (r *Renewal) Run(ctx context.Context) {
	var due <-chan time.Time
	var expiry time.Time
	var longest time.Duration
	attempted := time.Now()
	for {
		select {
		case <-ctx.Done():
			return
		case term := <-r.terms:
			if term.isEndless {
				return
			}
			expiry = term.start.Add(term.length)
			longest = max(longest, term.length)
		case <-due:
			r.renew(ctx)
			attempted = time.Now()
		}
		due = time.After(renewalPause(expiry.Sub(attempted), longest) - time.Since(attempted))
	}
}

// renewalPause returns the time from one renewal to the next. If no time remains according to the answers so far, the
// newer answers are still unread, and the longest term of the login decides.
func renewalPause(remaining, longest time.Duration) time.Duration {
	if remaining <= 0 {
		return max(longest/8, time.Second)
	}
	return max(remaining/2, renewalPauseMin)
}

func (r *Renewal) renew(ctx context.Context) {
	if r.pending.Load() >= renewalsPendingMax {
		return
	}
	warn := func(err error) {
		if ctx.Err() == nil && !errors.Is(err, fault.ErrLink) {
			r.opt.Log.Warn("cannot renew the login; will retry", "component", "client", "err", err)
		}
	}
	token, err := r.opt.Token(ctx)
	if err != nil {
		warn(err)
		return
	}
	r.pending.Add(1)
	r.send("AUTH "+token, func(a Answer) {
		r.pending.Add(-1)
		if a.Err != nil {
			warn(a.Err)
			return
		}
		r.requestTerm()
	})
}

// IsExpiry reports whether the server ends the connection because its login has expired, and the client should connect
// again. The server has then answered all requests that it has carried out. Only the text distinguishes this error from a
// revoked login.
func (o *Options) IsExpiry(f *line.Frame) bool {
	isError := f.Kind == line.FrameErr || f.Kind == line.FrameAsyncErr
	return isError && !o.Once && errcode.Code(f.Code) == errcode.NotAuthenticated && bytes.HasPrefix(f.Detail, []byte(errcode.ErrExpired.Error()))
}
